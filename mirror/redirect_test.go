package mirror_test

import (
	"cmp"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror"
)

func TestRedirectIsHiddenOnlyForDownload(t *testing.T) {
	bubble(t, func(t *testing.T) {
		for _, c := range []struct {
			media, query string
			size, status int
			hidden       bool
		}{
			{media: "application/octet-stream", hidden: true},
			{media: "application/vnd.debian.binary-package", hidden: true},
			{media: "application/json", query: "?sig=1", hidden: true},
			{media: "video/mp4", size: 256<<10 + 1, hidden: true},
			{media: "video/mp4", size: 256 << 10},
			{media: "application/json"},
			{media: "application/x-git-upload-pack-advertisement"},
			{media: "application/vnd.pypi.simple.v1+json", size: 1 << 20},
			{media: "text/html", query: "?sig=1"},
			{media: "application/octet-stream", status: http.StatusUnauthorized},
		} {
			var followed int
			target := "http://files.example/f" + c.query
			m := habit(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Scheme == "http" {
					http.Redirect(w, r, strings.Replace(target, "http", "https", 1), http.StatusFound)
					return
				}
				followed++
				w.Header().Set("Content-Type", c.media)
				w.Header().Set("Etag", `"1"`)
				w.Header().Set("Content-Length", fmt.Sprint(c.size))
				w.WriteHeader(cmp.Or(c.status, http.StatusOK))
				w.Write(make([]byte, c.size))
			}).cluster(t, 1)[0]
			for range 2 {
				if got := m.request("/http/files.example/f", ""); got.Code != map[bool]int{true: 200, false: 302}[c.hidden] {
					t.Errorf("%+v: status %d", c, got.Code)
				}
			}
			if !c.hidden && c.status == 0 && followed != 1 {
				t.Errorf("%+v: the mirror has requested the target %d times", c, followed)
			}
		}
	})
}

func TestPinOutlastsRedirectToDocument(t *testing.T) {
	bubble(t, func(t *testing.T) {
		var down bool
		m := habit(func(w http.ResponseWriter, r *http.Request) {
			switch {
			case down:
				w.WriteHeader(http.StatusServiceUnavailable)
			case r.URL.Host == "files.example":
				w.Header().Set("Cache-Control", r.URL.Path[1:])
				http.Redirect(w, r, "https://cdn.example/install.sh", http.StatusFound)
			default:
				http.ServeContent(w, r, "", time.Time{}, strings.NewReader("text"))
			}
		}).cluster(t, 1)[0]
		for _, path := range []string{"/no-cache", "/no-store"} {
			down = false
			report, err := m.Preheat(t.Context(), mirror.PreheatRequest{Name: "https://files.example" + path, Pin: true}, "", nil)
			time.Sleep(time.Second) // bubble: that of the test
			if got := m.fetch("GET", path, nil); err != nil || report.Nodes[0].State != mirror.PreheatDone || got.Code != http.StatusFound {
				t.Errorf("%s: %+v, %v; status %d", path, report, err, got.Code)
			}
			down = true
			checkBody(t, path, m.fetch("GET", path, nil), []byte("text"))
		}
	})
}

// The link moves to an older build, and then to one with the same date.
func TestHiddenRedirectLendsNothingToLink(t *testing.T) {
	bubble(t, func(t *testing.T) {
		var build string
		now := time.Now()
		dates := map[string]time.Time{"/2": now.Add(-time.Hour), "/1": now.Add(-2 * time.Hour), "/3": now.Add(-2 * time.Hour)}
		m := habit(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Host == "files.example" {
				http.Redirect(w, r, "https://cdn.example"+build, http.StatusFound)
				return
			}
			w.Header().Set("Content-Type", "application/zip")
			w.Header().Set("Cache-Control", "max-age=31536000, immutable")
			w.Header().Set("Expires", now.Add(time.Hour).UTC().Format(http.TimeFormat))
			http.ServeContent(w, r, "", dates[r.URL.Path], strings.NewReader(r.URL.Path))
		}).cluster(t, 1)[0]
		conditions := http.Header{}
		for i, next := range []string{"/2", "/2", "/1", "/1", "/3", "/3"} {
			build = next
			time.Sleep(time.Second) // bubble: that of the test
			got := m.fetch("GET", "/latest", conditions)
			isCurrent := got.Body.String() == build
			if i == 1 || i == 3 {
				isCurrent = got.Code == http.StatusNotModified
			}
			if h := got.Header(); !isCurrent || h.Get("Cache-Control") != "no-cache" || h.Get("Expires") != "" {
				t.Errorf("request %d: %d, %v, %q", i, got.Code, h, got.Body)
			}
			conditions.Set("If-Modified-Since", got.Header().Get("Last-Modified"))
		}
	})
}

func TestHiddenRedirectVariesWithClient(t *testing.T) {
	bubble(t, func(t *testing.T) {
		m := habit(func(w http.ResponseWriter, r *http.Request) {
			sleep(r, 100*time.Millisecond)
			if r.URL.Host == "files.example" {
				w.Header().Set("Vary", "Accept")
				http.Redirect(w, r, "https://cdn.example/"+r.Header.Get("Accept"), http.StatusFound)
				return
			}
			w.Header().Set("Content-Type", "application/zip")
			w.Header().Set("Etag", `"1"`)
			http.ServeContent(w, r, "", time.Time{}, strings.NewReader(r.URL.Path[1:]))
		}).cluster(t, 1)[0]
		var clients sync.WaitGroup
		for _, accept := range []string{"a", "b", "c", "d"} {
			clients.Go(func() { checkBody(t, accept, m.fetch("GET", "/f", http.Header{"Accept": {accept}}), []byte(accept)) })
			time.Sleep(time.Millisecond) // bubble: that of the test
		}
		clients.Wait()
	})
}
