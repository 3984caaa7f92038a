package mirror_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/disktest"
	"github.com/tapestry-dolr/tapestry/mirror"
)

func TestFullDiskStillServesLayer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		origin, data, folder := newRegistry(), layer(1, 1<<20), t.TempDir()
		_, blob := origin.image("app", "latest", data)
		name := filepath.Join(folder, "unfinished", strings.TrimPrefix(blob, "sha256:"))
		if err := errors.Join(os.Mkdir(filepath.Dir(name), 0o700), os.Symlink("/dev/full", name)); err != nil {
			t.Fatal(err)
		}
		all := cluster(t, 1, origin, func(_ int, cfg *mirror.Config) { cfg.Folder = folder })
		checkBody(t, "full", all[0].get("/v2/app/blobs/"+blob), data)
	})
}

func TestRefusalOnFullDiskOutlastsRestart(t *testing.T) {
	if disktest.Delegate(t) {
		return
	}
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{})
		origin.push("private/app", layer(1, 1000))
		all, restart := restartable(t, 1, func(_ int, c *mirror.Config) { c.Transport = origin })
		checkPull(t, "at first", containerdAlice, all[0], "private/app", true)
		time.Sleep(3 * time.Second)
		free := disktest.Limit(t, 0)
		origin.set(func() { origin.revoked = true })
		checkPull(t, "revoked", containerdAlice, all[0], "private/app", false)
		origin.goDown()
		restart(0)
		free()
		checkPull(t, "after the restart", containerdAlice, all[0], "private/app", false)
	})
}

func TestRefusalReachesPeersOnceDiskHasRoom(t *testing.T) {
	if disktest.Delegate(t) {
		return
	}
	synctest.Test(t, func(t *testing.T) {
		origin := newFakeRegistry(quirks{})
		origin.push("private/app", layer(1, 1000))
		all, restart := restartable(t, 2, func(_ int, c *mirror.Config) { c.Transport, c.Private = origin, true })
		checkPull(t, "at first", containerdAlice, all[0], "private/app", true)
		time.Sleep(3 * time.Second)
		all[0].Close()
		free := disktest.Limit(t, 0)
		origin.set(func() { origin.revoked = true })
		checkPull(t, "revoked", containerdAlice, all[1], "private/app", false)
		time.Sleep(time.Minute)
		free()
		time.Sleep(time.Minute)
		origin.goDown()
		restart(0)
		checkPull(t, "on the peer", containerdAlice, all[0], "private/app", false)
	})
}
