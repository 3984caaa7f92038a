package delegated_test

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
)

func (w *storeWorld) withOrigin(i int, origin string) {
	w.api[i] = serve(w.t, w.nodes[i], delegated.Config{Token: "secret", Origins: map[tapestry.AppID]string{tapestry.ProvidersApp: origin}})
	w.api[i].CheckRedirect = stayHere
}

func TestRedirectAvoidsStoreWithoutTheFile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newStoreWorld(t, 1, 2)
		w.withOrigin(0, "http://origin/base")
		w.register(1, "a", "./kept", "./evicted", "./x", "./y")
		w.pass(healthDelay)
		w.mu.Lock()
		w.evicted = map[string]bool{"/evicted": true}
		w.mu.Unlock()
		for path, want := range map[string]string{"kept": "http://a/kept", "evicted": "http://origin/base/evicted", "@a%2Fb+?c=%zz": "http://origin/base/@a%2Fb+?c=%zz"} {
			if got := w.api[0].get(pathsURL + path).header.Get("Location"); got != want {
				t.Errorf("%s: %q, want %q", path, got, want)
			}
		}
		w.set("a", hanging)
		w.api[0].get(pathsURL + "x")
		began := time.Now()
		if got := w.api[0].get(pathsURL + "y").header.Get("Location"); got != "http://a/y" || time.Since(began) > 100*time.Millisecond {
			t.Errorf("a slow store: %q after %v", got, time.Since(began))
		}
	})
}

func TestRedirectAvoidsStoreThatRefusesTheFile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const page, login = "200 X\r\nContent-Type: text/html\r\nEtag: front", "302 X\r\nLocation: /login?next="
		const generated = "200 X\r\nContent-Type: text/html\r\nConnection: close"
		w := newStoreWorld(t, 1, 1)
		w.withOrigin(0, "http://origin")
		w.register(0, "a", "./kept", "./file", "./index.html", "./doc.html")
		for _, c := range []struct{ absent, name, file, want string }{
			{"404 X", "file", "403 X", "origin"},
			{"404 X", "file", "500 X", "origin"},
			{"404 X", "file", "401 X", "a"},
			{"404 X", "file", "429 X", "a"},
			{"404 X", "file", "503 X", "a"},
			{page, "file", page, "origin"},
			{page, "file", page + "-of-another", "a"},
			{page, "index.html", page, "a"},
			{page, "doc.html", page, "origin"},
			{generated, "file", generated, "origin"},
			{generated, "doc.html", generated, "a"},
			{login + "absent", "file", login + "file", "origin"},
			{login + "absent", "file", "302 X\r\nLocation: http://cdn/file", "a"},
		} {
			w.mu.Lock()
			w.respond = func(r *http.Request) string {
				switch {
				case r.URL.Path == "/"+c.name:
					return c.file
				case r.URL.Path == "/kept":
					return "200 X"
				case r.Header.Get("Accept-Encoding") == "gzip":
					return c.absent + "-gzip"
				}
				return c.absent
			}
			w.mu.Unlock()
			w.pass(healthDelay)
			if got := w.storeOf(0, "./"+c.name); got != c.want {
				t.Errorf("%q: a redirect to %s", c, got)
			}
		}
	})
}

// The store loses all files but one, which is not among the samples of its check.
func TestRedirectFindsTheLastFileOfAStore(t *testing.T) {
	t.Parallel()
	const cdn = "302 X\r\nLocation: http://cdn"
	for _, c := range []struct{ kept, missing, redirect, lookup string }{
		{"200 X", "404 X", "a", "a"},
		{"200 X", cdn, "a", "a"},
		{cdn, "404 X", "a", "absent"},
		{cdn + "/kept", cdn, "absent", "absent"},
		{"401 X", "404 X", "absent", "absent"},
		{"200 X", "502 X", "absent", "absent"},
	} {
		synctest.Test(t, func(t *testing.T) {
			w, all := newStoreWorld(t, 1, 2), hashes(0, 100)
			for i := range all {
				all[i] = "./" + all[i]
			}
			kept := slices.MaxFunc(all, func(a, b string) int { return strings.Compare(guidOf(a), guidOf(b)) })
			w.register(1, "a", all...)
			w.pass(healthDelay)
			w.serveOnly(kept[1:], c.kept, c.missing)
			w.pass(healthDelay)
			for _, path := range all {
				if got := w.storeOf(0, path); (path == kept && got != c.redirect) || (path != kept && got != "absent") {
					t.Errorf("%q: %s leads to %s", c, path, got)
				}
			}
			w.pass(healthDelay)
			if got := w.holders(0, kept)[kept]; got != c.lookup {
				t.Errorf("%q: the lookup returns %s", c, got)
			}
		})
	}
}

func TestRedirectAvoidsStoreThatRedirectsBack(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ found, missing string }{
		{"200 X", "http://127.0.0.1:8190" + pathsURL},
		{"302 X\r\nLocation: http://cdn/file?signature=1", "https://proxy/prefix/tapestry/v1/paths/within=9ms/providers/"},
		{"302 X\r\nLocation: /tapestry/v1/nearest/alias", "/tapestry/v1/nearest/"},
	} {
		for _, names := range [][]string{{"./kept", "./a b/c+d%"}, hashes(0, 2)} {
			synctest.Test(t, func(t *testing.T) {
				w := newStoreWorld(t, 1, 1)
				w.respond = func(r *http.Request) string {
					if r.URL.Path == path.Join("/", names[0]) {
						return c.found
					}
					return "302 X\r\nLocation: " + c.missing + r.RequestURI[1:] + "?from=a"
				}
				w.register(0, "a", names...)
				w.pass(healthDelay)
				w.call(0, http.StatusFound, "GET", "/tapestry/v1/nearest/"+url.PathEscape(names[0]), "")
				w.call(0, http.StatusNotFound, "GET", "/tapestry/v1/nearest/"+url.PathEscape(names[1]), "")
			})
		}
	}
}

func TestRedirectPrefersStoresThatAccept(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newStoreWorld(t, 1, 3)
		w.set("walled", hanging)
		w.call(1, http.StatusOK, "PUT", storesPath+"walled", `{"url": "http://walled/", "check": "none"}`)
		w.call(1, http.StatusOK, "POST", storesPath+"walled/objects", objectList("./both", "./only"))
		w.register(2, "open", "./both")
		w.pass(healthDelay)
		expect := func(path, want string) {
			t.Helper()
			for range 10 {
				if got := w.api[0].get(pathsURL + path).header.Get("Location"); got != want {
					t.Fatalf("%s: %q, want %q", path, got, want)
				}
			}
		}
		stack.Of(w.nodes[0]).Stores.Private = true
		expect("both", "http://open/both")
		expect("only", "http://walled/only")
		w.withOrigin(0, "http://origin")
		expect("only", "http://origin/only")
		w.set("walled", running)
		w.pass(time.Minute)
		expect("only", "http://walled/only")
	})
}

func TestOddPathsAreSkipped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newStoreWorld(t, 1, 1)
		w.register(0, "a", "./old")
		odd := "./caf\xe9\n./" + strings.Repeat("x", 1025) + "\n"
		w.call(0, http.StatusBadRequest, "PUT", storesPath+"a/objects", odd)
		if got := w.call(0, http.StatusOK, "PUT", storesPath+"a/objects", odd+"./new\n"); !strings.Contains(got, `"added":1,"withdrawn":1,"missing":0,"objects":1,"skipped":2,"first_skipped":"line 1`) {
			t.Error(got)
		}
	})
}

// By default, a client of redirects waits for its rate, up to 10 s.
func TestRedirectsWaitForTheRate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, err := delegated.New(newOverlay(t, 1)[0], delegated.Config{})
		if err != nil {
			t.Fatal(err)
		}
		const admitted = (4 + 10) * delegated.DefaultRate
		refused := make(chan bool, admitted+100)
		var clients sync.WaitGroup
		for range cap(refused) {
			clients.Go(func() {
				w := httptest.NewRecorder()
				if h.ServeHTTP(w, httptest.NewRequest("GET", pathsURL+"file", nil)); w.Code == http.StatusTooManyRequests {
					refused <- true
				}
			})
		}
		if clients.Wait(); len(refused) < 99 || len(refused) > 101 {
			t.Errorf("%d requests are refused, want 100", len(refused))
		}
	})
}
