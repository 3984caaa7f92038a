package origin

import (
	"bytes"
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"
)

func TestLargeDownloadsAvoidHTTP2(t *testing.T) {
	data := bytes.Repeat([]byte("abc"), minBulk)
	var version atomic.Int64
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		version.Store(int64(r.ProtoMajor))
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(data))
	}))
	server.EnableHTTP2 = true
	server.StartTLS()
	defer server.Close()
	ca := writeFile(t, filepath.Join(t.TempDir(), "ca.crt"), &pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	c, err := New(Config{Registries: map[string]Registry{server.Listener.Addr().String(): {CA: ca}}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for _, want := range []struct{ length, version int64 }{{1, 2}, {minBulk, 1}, {minBulk - 1, 2}, {minBulk + 1, 1}} {
		d, err := c.Open(t.Context(), Request{URL: server.URL}, 1, 1+want.length, 0)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(d)
		d.Close()
		if err != nil || !bytes.Equal(got, data[1:1+want.length]) || version.Load() != want.version {
			t.Errorf("got %d bytes over HTTP/%d, want %+v: %v", len(got), version.Load(), want, err)
		}
	}
}
