package mirror_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
)

func TestRequestLimits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, file, _ := mirrorOfTwoFiles(t, newRegistry(), 100_000) // large enough to be served from the cache
		for _, c := range []struct {
			url, ranges string
			want        int
		}{
			{file, "", http.StatusOK},
			{file, "bytes=0-0" + strings.Repeat(",1-1", 1023), http.StatusPartialContent},
			{file, "bytes=0-0" + strings.Repeat(",1-1", 1024), http.StatusBadRequest},
			{file + "&" + strings.Repeat("a", 8191-len(file)), "", http.StatusOK},
			{file + "&" + strings.Repeat("a", 8192-len(file)), "", http.StatusRequestURITooLong},
			{"/v2/app/manifests/1?ns=" + strings.Repeat("a", 260), "", http.StatusNotFound},
			{"/v2/app/manifests/1?ns=" + strings.Repeat("a", 261), "", http.StatusBadRequest},
		} {
			r := httptest.NewRequest(http.MethodGet, c.url, nil)
			r.Header.Set("Range", c.ranges)
			if w := m.record(r); w.Code != c.want {
				t.Errorf("%d bytes of URL, %d of ranges: %d %.100q, want %d", len(c.url), len(c.ranges), w.Code, w.Body, c.want)
			}
		}
	})
}
