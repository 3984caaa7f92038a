package mirror_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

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
