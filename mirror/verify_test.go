package mirror_test

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror"
)

// cachedLayer is a layer that the first of two machines has pulled.
type cachedLayer struct {
	all       []*machine
	origin    *registry
	cfg       mirror.Config
	data      []byte
	url, file string
}

func newCachedLayer(t *testing.T, size int) *cachedLayer {
	t.Helper()
	c := &cachedLayer{origin: newRegistry(), data: layer(1, size)}
	_, blob := c.origin.image("app", "latest", c.data)
	c.all = cluster(t, 2, c.origin, func(i int, cfg *mirror.Config) {
		if i == 0 {
			c.cfg = *cfg
		}
	})
	c.url, c.file = "/v2/app/blobs/"+blob, filepath.Join(c.cfg.Folder, "sha256", strings.TrimPrefix(blob, "sha256:"))
	checkBody(t, "first pull", c.all[0].get(c.url), c.data)
	time.Sleep(time.Second) // bubble: that of the test
	return c
}

func (c *cachedLayer) restart(t *testing.T) {
	t.Helper()
	c.all[0].Close()
	c.cfg.Metrics = nil
	again, err := mirror.New(c.cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { again.Close() })
	c.all[0].Mirror = again
}

func flipped(data []byte) []byte {
	data = bytes.Clone(data)
	data[len(data)/2] ^= 1
	return data
}

// overwrite replaces the content of a file and shifts its modification time by the given amount.
func overwrite(t *testing.T, path string, data []byte, shift time.Duration) {
	t.Helper()
	info, err := os.Stat(path)
	if err == nil {
		err = os.WriteFile(path, data, 0o600)
	}
	if err == nil {
		err = os.Chtimes(path, time.Time{}, info.ModTime().Add(shift))
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestVerifyReplacesCorruptFile(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name    string
		size    int
		corrupt func([]byte) []byte
		shift   time.Duration
		restart bool
	}{
		{"bit flip before a restart", 2 << 20, flipped, 0, true},
		{"truncated before a restart", 2 << 20, func(b []byte) []byte { return b[:1000] }, 0, true},
		{"overwritten", 1000, flipped, time.Second, false},
		{"emptied", 1000, func([]byte) []byte { return nil }, 0, false},
		{"extended", 1000, func(b []byte) []byte { return append(bytes.Clone(b), 0) }, 0, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCachedLayer(t, test.size)
				overwrite(t, c.file, test.corrupt(c.data), test.shift)
				if test.restart {
					c.restart(t)
				}
				checkBody(t, "pull after the corruption", c.all[0].get(c.url), c.data)
				time.Sleep(time.Second)
				if stored, err := os.ReadFile(c.file); err != nil || !bytes.Equal(stored, c.data) {
					t.Errorf("cache has %d bytes, %v; want a valid copy", len(stored), err)
				}
			})
		})
	}
}

// Corruption that leaves the size and time unchanged also shows whether a hit was hashed.
func TestVerifySilentCorruption(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name     string
		delays   []time.Duration // before each pull
		detected bool            // by the last pull
	}{
		{"hits after the download", []time.Duration{0, time.Second, time.Second}, false},
		{"occasional hits", []time.Duration{time.Hour, time.Hour}, false},
		{"retry", []time.Duration{time.Hour, time.Second}, true},
		{"expired result", []time.Duration{8 * 24 * time.Hour}, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCachedLayer(t, 1000)
				for _, m := range c.all { // an idle overlay makes long sleeps expensive
					m.node.Close()
					m.host.Close()
				}
				overwrite(t, c.file, flipped(c.data), 0)
				var got []byte
				for _, delay := range test.delays {
					time.Sleep(delay)
					got = c.all[0].get(c.url).Body.Bytes()
				}
				if detected := bytes.Equal(got, c.data); detected != test.detected {
					t.Errorf("detected = %v, want %v", detected, test.detected)
				}
			})
		})
	}
}

func TestVerifyBeforeServingPeer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCachedLayer(t, 3<<20)
		overwrite(t, c.file, flipped(c.data), time.Second)
		checkBody(t, "peer", c.all[1].get(c.url), c.data)
		if from := c.all[1].received(t); from["elsewhere"] > 0 {
			t.Errorf("peer received %v, want nothing of the corrupt copy", from)
		}
		if _, err := os.Stat(c.file); err == nil {
			t.Error("corrupt copy was not evicted")
		}
		for range c.all[0].node.Published() {
			t.Error("corrupt copy is still published")
		}
	})
}

func TestVerifyRepairsStates(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCachedLayer(t, 3<<20)
		overwrite(t, filepath.Join(c.cfg.Folder, "states", filepath.Base(c.file)), layer(2, 40), 0)
		c.restart(t)
		time.Sleep(time.Second)
		checkBody(t, "peer", c.all[1].get(c.url), c.data)
		if from := c.all[1].received(t); from["origin"] > 0 {
			t.Errorf("peer received %v, want nothing from the origin", from)
		}
	})
}

func TestVerifyIgnoresCorruptSharedFile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data, dir := newRegistry(), layer(1, 1000), t.TempDir()
		_, blob := origin.image("app", "latest", data)
		file := filepath.Join(dir, strings.TrimPrefix(blob, "sha256:"))
		if err := os.WriteFile(file, flipped(data), 0o600); err != nil {
			t.Fatal(err)
		}
		var cache string
		m := cluster(t, 1, origin, func(_ int, cfg *mirror.Config) { cfg.Shared, cache = []string{dir}, cfg.Folder })[0]
		for range 2 {
			checkBody(t, "corrupt", m.get("/v2/app/blobs/"+blob), data)
			time.Sleep(15 * time.Second)
		}
		if got, err := os.ReadFile(file); err != nil || !bytes.Equal(got, flipped(data)) {
			t.Errorf("shared file was modified: %v", err)
		}
		overwrite(t, file, data, time.Second)
		time.Sleep(15 * time.Second)
		if err := os.Remove(filepath.Join(cache, "sha256", filepath.Base(file))); err != nil {
			t.Error(err)
		}
		checkBody(t, "repaired", m.get("/v2/app/blobs/"+blob), data)
		if from := m.received(t); from["origin"] != len(data) {
			t.Errorf("received %v, want one download", from)
		}
	})
}

// sendfileRecorder counts the bytes that a TCP connection could send with sendfile.
type sendfileRecorder struct {
	*httptest.ResponseRecorder
	fromFile int64
}

func (w *sendfileRecorder) ReadFrom(r io.Reader) (int64, error) {
	if limited, ok := r.(*io.LimitedReader); ok {
		if _, ok := limited.R.(*os.File); ok {
			w.fromFile += limited.N
		}
	}
	return io.Copy(w.ResponseRecorder, r)
}

func TestLocalHitAllowsSendfile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCachedLayer(t, 100_000)
		for _, when := range []string{"after the download", "after a restart"} {
			w := &sendfileRecorder{ResponseRecorder: httptest.NewRecorder()}
			c.all[0].ServeHTTP(w, httptest.NewRequest(http.MethodGet, c.url+"?ns=registry.example", nil))
			checkBody(t, when, w.ResponseRecorder, c.data)
			if w.fromFile != int64(len(c.data)) {
				t.Errorf("%s: %d bytes came directly from the file, want %d", when, w.fromFile, len(c.data))
			}
			c.restart(t)
		}
	})
}

func TestResumeDoesNotWaitForVerification(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCachedLayer(t, 3<<20)
		c.restart(t)
		defer c.all[0].PauseHashing()()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		q := httptest.NewRequestWithContext(ctx, http.MethodGet, c.url+"?ns=registry.example", nil)
		q.Header.Set("Range", "bytes=2000000-")
		q.Header.Set("If-Range", `"`+digestOf(c.data)+`"`) // so that it is not a short range
		w := httptest.NewRecorder()
		c.all[0].ServeHTTP(w, q)
		if w.Code != http.StatusPartialContent || !bytes.Equal(w.Body.Bytes(), c.data[2000000:]) {
			t.Errorf("status %d, %d bytes; want the rest of the file", w.Code, w.Body.Len())
		}
	})
}

func TestVerificationWaitsForSlot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCachedLayer(t, 3<<20)
		c.restart(t)
		resume := c.all[0].PauseHashing()
		done := make(chan *httptest.ResponseRecorder, 1)
		go func() { done <- c.all[0].get(c.url) }()
		time.Sleep(5 * time.Second)
		if len(done) > 0 {
			t.Error("file was served while no hashing slot was free")
		}
		resume()
		checkBody(t, "with a free slot", <-done, c.data)
		c.all[0].PauseHashing()() // blocks if a slot has leaked
	})
}

func TestHeadStartsNoVerification(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCachedLayer(t, 1000)
		sum := c.origin.modelFile("weights", c.data)
		c.cfg.Origins = []string{"*"}
		c.restart(t)
		file := "/sha256/" + sum + "?from=https://files.example/" + sum
		for _, url := range []string{weightsURL, c.url + "?ns=registry.example", file} {
			w := httptest.NewRecorder()
			c.all[0].ServeHTTP(w, httptest.NewRequest(http.MethodHead, url, nil))
			size, verified := w.Header().Get("Content-Length"), c.all[0].VerifiedFiles()
			if w.Code != http.StatusOK || size != "1000" || verified > 0 {
				t.Errorf("%s: status %d, size %q, %d verifications", url, w.Code, size, verified)
			}
		}
	})
}

func TestRangeDuringVerificationIsChecked(t *testing.T) {
	t.Parallel()
	for _, keepStates := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			c := newCachedLayer(t, 3<<20)
			name := strings.TrimPrefix(digestOf(c.data), "sha256:")
			corrupt := bytes.Clone(c.data)
			corrupt[len(corrupt)-1000]++
			overwrite(t, filepath.Join(c.cfg.Folder, "sha256", name), corrupt, 0)
			if !keepStates {
				if err := os.Remove(filepath.Join(c.cfg.Folder, "states", name)); err != nil {
					t.Fatal(err)
				}
			}
			c.restart(t)
			time.AfterFunc(5*time.Second, c.all[0].PauseHashing())
			got := c.all[0].get(c.url, "Range", "bytes=1500000-").Body.Bytes()
			if !bytes.HasPrefix(c.data[1500000:], got) || len(got) < 2<<20-1500000 {
				t.Errorf("stored states %v: got %d bytes, want only correct ones, and all of the intact chunk", keepStates, len(got))
			}
			time.Sleep(5 * time.Second)
		})
	}
}

func TestPeerReportsSilentCorruption(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCachedLayer(t, 3<<20)
		path := filepath.Join(c.cfg.Folder, "sha256", strings.TrimPrefix(digestOf(c.data), "sha256:"))
		overwrite(t, path, flipped(c.data), 0)
		time.Sleep(2 * time.Minute)
		checkBody(t, "peer", c.all[1].get(c.url), c.data)
		time.Sleep(time.Second)
		if from := c.all[1].received(t); from["elsewhere"] == 0 {
			t.Errorf("received %v: the request alone caused a verification", from)
		}
		if _, err := os.Stat(path); err == nil {
			t.Error("the corrupt copy is still there")
		}
	})
}
