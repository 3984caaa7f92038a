package mirror_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror"
)

func TestShareHuggingFaceCache(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hub, data, dir := newRegistry(), layer(1, 2<<20), t.TempDir()
		sum := hub.modelFile("weights", data)
		var cache string
		all := cluster(t, 2, hub, func(i int, cfg *mirror.Config) {
			if i == 0 {
				cfg.Shared, cache = []string{dir}, cfg.Folder
			}
		})
		checkBody(t, "first", all[0].get(weightsURL), data)
		file := filepath.Join(dir, "models--team--model", "blobs", sum)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, data, 0o600)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(15 * time.Second)
		if _, err := os.Stat(filepath.Join(cache, "sha256", sum)); err == nil {
			t.Error("file is stored twice")
		}
		checkBody(t, "peer", all[1].get(weightsURL), data)
		if from := all[1].received(t); from["origin"] > 0 {
			t.Errorf("peer received %v, want nothing from the origin", from)
		}
	})
}

func TestCorruptSharedFileKeepsOwnCopy(t *testing.T) {
	t.Parallel()
	for _, sub := range []string{".", "models--team--model/blobs"} {
		synctest.Test(t, func(t *testing.T) {
			hub, data, dir := newRegistry(), layer(1, 2<<20), t.TempDir()
			file := filepath.Join(dir, sub, hub.modelFile("weights", data))
			m := cluster(t, 1, hub, func(_ int, cfg *mirror.Config) { cfg.Shared = []string{dir} })[0]
			checkBody(t, "first", m.get(weightsURL), data)
			if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, flipped(data), 0o600)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(15 * time.Second)
			checkBody(t, "second", m.get(weightsURL), data)
			if from := m.received(t); from["origin"] != len(data) {
				t.Errorf("%s: received %v, want one download", sub, from)
			}
		})
	}
}
