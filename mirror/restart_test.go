package mirror_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

func TestRestartResumesDownload(t *testing.T) {
	t.Parallel()
	for what, damaged := range map[string]bool{"intact": false, "damaged": true} { // unordered: each for itself
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const parts = 9
				data, origin := layer(1, parts*blobs.PartSize), newRegistry()
				_, blob := origin.image("app", "latest", data)
				origin.rate = blobs.PartSize // no faster than the peer
				var cfg mirror.Config
				all := cluster(t, 3, origin, func(i int, c *mirror.Config) {
					if i == 0 {
						cfg = *c
					}
				})
				source := liar{data: data, states: statesOf(t, data), pause: time.Second}
				source.offer(t, all[2], data)
				time.AfterFunc(6500*time.Millisecond, func() { all[0].Close() })
				if w := all[0].get("/v2/app/blobs/" + blob); w.Body.Len() == len(data) {
					t.Error("the client was not cut off")
				}
				if damaged {
					damage(t, filepath.Join(cfg.Folder, "unfinished", strings.TrimPrefix(blob, "sha256:")))
				}
				before := all[0].received(t)["zone"]
				cfg.Metrics = nil
				again, err := mirror.New(cfg)
				if err != nil {
					t.Fatal(err)
				}
				defer again.Close()
				began := time.Now()
				checkBody(t, "again", (&machine{Mirror: again}).get("/v2/app/blobs/"+blob), data)
				t.Logf("%d bytes came before, and the rest within %v", before, time.Since(began))
				if time.Since(began) > 7*time.Second {
					t.Error("it did not go on where it was")
				}
			})
		})
	}
}

// damage makes the second part of a file zeros.
func damage(t *testing.T, name string) {
	t.Helper()
	f, err := os.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt(make([]byte, blobs.PartSize), blobs.PartSize); err != nil {
		t.Fatal(err)
	}
}
