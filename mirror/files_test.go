package mirror_test

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
	"github.com/tapestry-dolr/tapestry/mirror"
)

// mirrorOfTwoFiles returns a mirror, and two URLs with one digest, of which only the first has it.
func mirrorOfTwoFiles(t *testing.T, origin *registry, size int) (m *machine, right, wrong string) {
	origin.files["/right"] = layer(1, size)
	origin.files["/wrong"] = layer(2, size)
	m = cluster(t, 1, origin, func(_ int, cfg *mirror.Config) { cfg.Origins = []string{"files.example"} })[0]
	url := "/sha256/" + strings.TrimPrefix(digestOf(origin.files["/right"]), "sha256:") + "?from=https://files.example"
	return m, url + "/right", url + "/wrong"
}

// A wrong file of up to 1 MiB gets an error status, and a larger one is cut off.
func TestFileWithWrongDigestDuringDownload(t *testing.T) {
	t.Parallel()
	for size, want := range map[int]int{1: http.StatusNotFound, 1 << 20: http.StatusNotFound, 1<<20 + 1: http.StatusOK} {
		synctest.Test(t, func(t *testing.T) {
			origin := newRegistry()
			origin.rate = size
			m, right, wrong := mirrorOfTwoFiles(t, origin, size)
			var first sync.WaitGroup
			defer first.Wait()
			first.Go(func() { checkBody(t, "the right file", m.request(right, ""), layer(1, size)) })
			time.Sleep(500 * time.Millisecond)
			if w := m.request(wrong, ""); w.Code != want || (w.Code == http.StatusOK && w.Body.Len() >= size) {
				t.Errorf("size %d: status %d and %d bytes, want status %d", size, w.Code, w.Body.Len(), want)
			}
		})
	}
}

// The first response ends before the file is synced. The second must not depend on that.
func TestFileWithWrongDigestRightAfterDownload(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, right, wrong := mirrorOfTwoFiles(t, newRegistry(), 2<<20)
		first := m.request(right, "")
		if w := m.request(wrong, ""); first.Code != http.StatusOK || w.Code != http.StatusNotFound {
			t.Errorf("statuses %d and %d, want 200 and 404", first.Code, w.Code)
		}
	})
}

// distantOrigin responds after a round trip.
type distantOrigin struct{ *registry }

func (o distantOrigin) RoundTrip(q *http.Request) (*http.Response, error) {
	if err := sleep(q, 100*time.Millisecond); err != nil {
		return nil, err
	}
	return o.registry.RoundTrip(q)
}

// With a connection for each client, a crowd would delay the download until peers began their own.
func TestCrowdSharesOneCheckOfItsCredential(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newRegistry()
		data := layer(1, 100<<10)
		origin.files["/file"] = data
		origin.secret = "Bearer right"
		m := cluster(t, 1, origin, func(_ int, cfg *mirror.Config) {
			cfg.Origins = []string{"files.example"}
			cfg.Transport = distantOrigin{origin}
		})[0]
		url := "/sha256/" + strings.TrimPrefix(digestOf(data), "sha256:") + "?from=https://files.example/file"
		var clients sync.WaitGroup
		for range 50 {
			clients.Go(func() { checkBody(t, "the right token", m.request(url, origin.secret), data) })
			clients.Go(func() {
				if w := m.request(url, "Bearer wrong"); w.Code != http.StatusUnauthorized {
					t.Errorf("the wrong token: status %d, want 401", w.Code)
				}
			})
		}
		clients.Wait()
		origin.set(func() {
			if n := origin.asked["HEAD /file"] + origin.asked["GET /file"]; n > 10 {
				t.Errorf("100 clients have caused %d requests, want at most 10", n)
			}
		})
	})
}

func TestCacheKeepsFilesOfUser(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		folder := t.TempDir()
		inFolder := func(_ int, cfg *mirror.Config) { cfg.Folder = folder }
		cluster(t, 1, newRegistry(), inFolder)[0].Close()
		entries, err := os.ReadDir(folder)
		var notes []string
		for _, e := range entries {
			if e.IsDir() {
				path := filepath.Join(folder, e.Name(), "notes.txt")
				err = errors.Join(err, os.WriteFile(path, nil, 0o600), os.Chtimes(path, time.Time{}, time.Unix(1, 0)))
				notes = append(notes, path)
			}
		}
		if err != nil || len(notes) == 0 {
			t.Fatalf("%d directories, %v", len(notes), err)
		}
		cluster(t, 1, newRegistry(), inFolder)
		for _, path := range notes {
			if _, err := os.Stat(path); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestCacheDeletesOnlyItsLeftovers(t *testing.T) {
	t.Parallel()
	hex := strings.Repeat("ab", 32)
	own := []string{"segments/tapestry-segment-123", "states/" + hex, "states/" + hex + ".123", "unfinished/" + hex, "answers/" + hex + ".new"}
	upper, other := strings.ToUpper(hex), strings.Repeat("cd", 32)
	foreign := []string{
		"segments/000001.log", "segments/123", "segments/tapestry-segment-1.txt", "segments/tapestry-segment-2/a",
		"states/" + hex + ".json", "states/" + upper + ".1", "unfinished/" + strings.ToUpper(other),
		"answers/" + other + ".new/a", "answers/" + strings.Repeat("EF", 32) + ".new",
	}
	if runtime.GOOS != "windows" { // It drops the dot.
		foreign = append(foreign, "states/"+hex+".")
	}
	for _, linked := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			folder := t.TempDir()
			var err error
			if linked {
				ostest.SkipInWine(t, "symbolic links")
				err = os.Symlink(t.TempDir(), filepath.Join(folder, "segments"))
			}
			for _, name := range slices.Concat(own, foreign) {
				path := filepath.Join(folder, name)
				err = errors.Join(err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600), os.Chtimes(path, time.Time{}, time.Unix(1, 0)))
			}
			if err != nil {
				t.Fatal(err)
			}
			cluster(t, 1, newRegistry(), func(_ int, cfg *mirror.Config) { cfg.Folder = folder })[0].Close()
			for _, name := range slices.Concat(own, foreign) {
				if _, err := os.Stat(filepath.Join(folder, name)); (err == nil) != slices.Contains(foreign, name) {
					t.Errorf("%s: exists is %v", name, err == nil)
				}
			}
		})
	}
}

func TestCacheKeepsFileNamedSegments(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "segments")
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		cluster(t, 1, newRegistry(), func(_ int, cfg *mirror.Config) { cfg.Folder = filepath.Dir(path) })
		if _, err := os.Stat(path); err != nil {
			t.Error(err)
		}
	})
}
