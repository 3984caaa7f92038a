package mirror_test

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror"
)

const weightsURL = "/hf/team/model/resolve/main/weights"

// modelFile adds a large file to the model team/model, and returns its SHA-256.
func (r *registry) modelFile(name string, data []byte) string {
	sum := strings.TrimPrefix(digestOf(data), "sha256:")
	r.cdn["/team/model/resolve/main/"+name], r.files["/"+sum] = "/"+sum, data
	return sum
}

func checkRange(t *testing.T, m *machine, url, spec string, want []byte) {
	t.Helper()
	q, w := httptest.NewRequest(http.MethodGet, url, nil), httptest.NewRecorder()
	q.Header.Set("Range", "bytes="+spec)
	m.ServeHTTP(w, q)
	if w.Code != http.StatusPartialContent || !bytes.Equal(w.Body.Bytes(), want) || w.Header().Get("Content-Range") == "" {
		t.Errorf("%s, range %s: status %d, %d bytes, %v; want %d bytes", url, spec, w.Code, w.Body.Len(), w.Header(), len(want))
	}
}

func TestRangeStartsNoDownload(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data := newRegistry(), layer(1, 2<<20)
		sum := origin.modelFile("weights", data)
		_, blob := origin.image("app", "latest", data)
		m := cluster(t, 1, origin, func(_ int, cfg *mirror.Config) { cfg.Origins = []string{"*"} })[0]
		for _, url := range []string{weightsURL, "/v2/app/blobs/" + blob, "/sha256/" + sum + "?from=https://files.example/" + sum} {
			checkRange(t, m, url, "0-7", data[:8])
			checkRange(t, m, url, "-8", data[len(data)-8:])
			checkRange(t, m, url, fmt.Sprint(len(data)-8, "-"), data[len(data)-8:])
			checkRange(t, m, url, fmt.Sprint(len(data)-8, "-9223372036854775807"), data[len(data)-8:])
		}
		if w := m.get(weightsURL, "Range", "bytes=99999999-"); w.Code != http.StatusRequestedRangeNotSatisfiable {
			t.Errorf("range beyond the end: status %d", w.Code)
		}
		time.Sleep(time.Minute)
		if got := m.received(t)["origin"]; got != 3*4*8 {
			t.Errorf("received %d bytes, want only the ranges", got)
		}
		origin.set(func() { origin.secret = "Basic right" })
		if w := m.get("/v2/app/blobs/"+blob, "Range", "bytes=0-7"); w.Code != http.StatusUnauthorized {
			t.Errorf("range without credentials: status %d", w.Code)
		}
	})
}

func TestRangeDoesNotWaitForDownload(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data := newRegistry(), layer(1, 2<<20)
		origin.modelFile("weights", data)
		origin.rate = 128 << 10
		m := cluster(t, 1, origin, nil)[0]
		whole := make(chan *httptest.ResponseRecorder)
		go func() { whole <- m.get(weightsURL) }()
		time.Sleep(time.Second)
		began := time.Now()
		checkRange(t, m, weightsURL, "-8", data[len(data)-8:])
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("range took %v", took)
		}
		checkBody(t, "whole file", <-whole, data)
	})
}

func TestRangesOfWholeFileFillCache(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const step = 64 << 10
		origin, data := newRegistry(), layer(1, 2<<20)
		origin.modelFile("weights", data)
		m := cluster(t, 1, origin, nil)[0]
		for at := 0; at < len(data); at += step {
			checkRange(t, m, weightsURL+"?ns=registry.example", fmt.Sprint(at, "-", at+step-1), data[at:at+step])
		}
		origin.set(func() { origin.down = true })
		checkBody(t, "cached", m.get(weightsURL), data)
		if got := m.received(t)["origin"]; got > len(data)*5/4 {
			t.Errorf("received %d bytes for a file of %d", got, len(data))
		}
	})
}

func TestRangeUsesPeersDuringOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data := newRegistry(), layer(1, 2<<20)
		origin.modelFile("weights", data)
		all := cluster(t, 2, origin, nil)
		checkBody(t, "peer", all[0].get(weightsURL), data)
		checkRange(t, all[1], weightsURL, "0-7", data[:8])
		time.Sleep(time.Second)
		origin.set(func() { origin.down = true })
		checkRange(t, all[1], weightsURL, "-8", data[len(data)-8:])
	})
}

func TestRangePrefetchRecordsGrant(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data := newRegistry(), layer(1, 2<<20)
		_, blob := origin.image("private", "latest", data)
		origin.secret = alice
		m, url := cluster(t, 1, origin, nil)[0], "/v2/private/blobs/"+blob
		for range 2 { // together more than an eighth of the file
			m.get(url, "Authorization", alice, "Range", "bytes=0-199999")
		}
		time.Sleep(time.Second)
		origin.outage(func() {
			checkRefused(t, "stranger", m.get(url), data)
			checkBody(t, "owner", m.get(url, "Authorization", alice), data)
		})
	})
}

// An origin may pause for minutes, but not forever.
func TestStalledRangeIsCutOff(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := &troubled{registry: newRegistry()}
		_, blob := origin.image("app", "latest", layer(1, 2<<20))
		origin.trouble = func(q *http.Request, got *http.Response) (*http.Response, error) {
			got.Body = hung{q}
			return got, nil
		}
		m := cluster(t, 1, origin.registry, func(_ int, c *mirror.Config) { c.Transport = origin })[0]
		began := time.Now()
		w := m.get("/v2/app/blobs/"+blob, "Range", "bytes=0-7")
		if took := time.Since(began); took > 10*time.Minute || w.Body.Len() > 0 {
			t.Errorf("got %d bytes after %v", w.Body.Len(), took)
		}
	})
}

func TestSlowRangeIsNoOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data := &troubled{registry: newRegistry()}, layer(1, 2<<20)
		_, blob := origin.image("app", "latest", data)
		origin.trouble = func(q *http.Request, got *http.Response) (*http.Response, error) {
			if q.Header.Get("Range") == "" {
				return got, nil
			}
			<-q.Context().Done()
			return nil, q.Context().Err()
		}
		m := cluster(t, 1, origin.registry, func(_ int, c *mirror.Config) { c.Transport = origin })[0]
		checkRange(t, m, "/v2/app/blobs/"+blob+"?ns=registry.example", "0-7", data[:8])
		if origin.asked["HEAD /v2/app/blobs/"+blob] == 0 {
			t.Error("origin was not asked for its consent")
		}
	})
}

func TestRangesRespectShardQuota(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const size = 2 << 20
		hub := newRegistry()
		var listing []string
		for i := range 3 {
			sum := hub.modelFile(shardFile(i), layer(byte(i), size))
			entry := fmt.Sprintf(`{"path":%q,"size":%d,"lfs":{"oid":%q}}`, shardFile(i), size, sum)
			listing = append(listing, entry)
		}
		hub.files["/api/models/team/model/tree/c0ffee"] = []byte("[" + strings.Join(listing, ",") + "]")
		m := cluster(t, 1, hub, func(_ int, cfg *mirror.Config) { cfg.MaxBytes = size * 5 / 2 })[0]
		data := layer(99, size*3/4)
		_, blob := hub.image("app", "latest", data)
		checkBody(t, "layer", m.get("/v2/app/blobs/"+blob), data)
		for i := range 3 {
			for range 2 { // together more than an eighth of the shard
				m.get("/hf/team/model/resolve/main/"+shardFile(i), "Range", "bytes=0-199999")
			}
			time.Sleep(5 * time.Second)
		}
		hub.set(func() { hub.down = true })
		checkBody(t, "layer after the ranges", m.get("/v2/app/blobs/"+blob), data)
	})
}
