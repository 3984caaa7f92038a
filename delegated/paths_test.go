package delegated_test

import (
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
	"github.com/tapestry-dolr/tapestry/internal/feature/stores"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

func TestPathHasOneSpelling(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, longest := newStoreWorld(t, 1, 1), strings.Repeat("x", stores.MaxPath)
		w.call(0, http.StatusOK, "PUT", storesPath+"a", `{"url": "http://a"}`)
		w.call(0, http.StatusBadRequest, "PUT", storesPath+"a/objects?paths=true", strings.Repeat("ab", 32)+"  blobs/x\n")
		w.call(0, http.StatusOK, "PUT", storesPath+"a/objects?paths=true", ". \r\n./p/g++ 1~é.deb \t\r\nspace /.\n@evil/%41?#\n"+longest+"\n")
		s := serve(t, w.nodes[0], delegated.Config{Token: "secret", Origins: map[tapestry.AppID]string{tapestry.ProvidersApp: "http://origin/base/"}})
		s.CheckRedirect = stayHere
		const deb = "http://a/p/g%2B%2B%201~%C3%A9.deb"
		for path, want := range map[string]string{
			"p/g++%201~é.deb": deb, "/p/.//g%2b%2B%201%7e%c3%a9.deb?x": deb, "p%2Fg++%201~%C3%A9.deb": deb,
			"@evil/%2541%3F%23": "http://a/%40evil/%2541%3F%23", longest: "http://a/" + longest,
			"space%20": "http://a/space%20", "": "http://origin/base/", "dir/": "http://origin/base/dir/", "/evil/a..b": "http://origin/base//evil/a..b",
			"..": "", "../../stores": "", "a/%2e%2e/b": "", "a%5C..%5Cb": "", "a%0d%0aX:": "", "a%00": "", "%ff": "", longest + "x": "",
		} {
			for _, method := range []string{"GET", "HEAD"} {
				r := s.request(method, pathsURL+path, "")
				if r.header.Get("Location") != want || (want == "") != (r.status == http.StatusBadRequest) {
					t.Errorf("%s %.40s: %+v, want %q", method, path, r, want)
				}
			}
		}
		for _, name := range []string{".%2Fp%2Fg++%201~%C3%A9.deb", "p%2Fg++%201~%C3%A9.deb?paths=true"} {
			if list, to := s.get("/tapestry/v1/objects/"+name), s.get("/tapestry/v1/nearest/"+name); !strings.Contains(list.body, deb) || to.header.Get("Location") != deb {
				t.Errorf("%s: %+v, %+v", name, list, to)
			}
		}
	})
}

func TestListWithoutLineEndsChangesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, all := newStoreWorld(t, 1, 1), hashes(0, 2000)
		w.register(0, "a", all[:2]...)
		for _, list := range []string{all[0] + all[1], all[0] + "  a b" + all[1] + " *c", strings.Join(all, "  file"), "./a./b"} {
			if got := w.call(0, http.StatusBadRequest, "PUT", storesPath+"a/objects", list); !strings.Contains(got, "curl -d") {
				t.Errorf("%.80s: %s", list, got)
			}
		}
		for _, list := range []string{all[0] + " a " + all[1] + " b\n", "./a ./b\n", "./aaaaaaaa\x00./bbbbbbbb\x00\n", "./a\n/srv/b\n"} {
			w.call(0, http.StatusBadRequest, "PUT", storesPath+"a/objects", list)
		}
		if got := w.list(0, "a", 10); len(got) != 2 {
			t.Errorf("the store has %v", got)
		}
		for _, list := range []string{all[0], all[0] + "  my file", all[0] + "  " + all[0], "./a\n"} {
			w.call(0, http.StatusOK, "PUT", storesPath+"a/objects", list)
		}
	})
}

func TestListFormsOfTools(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, all := newStoreWorld(t, 1, 1), hashes(0, 2)
		w.register(0, "a")
		put := func(status int, list string) string {
			t.Helper()
			return w.call(0, status, "PUT", storesPath+"a/objects", strings.NewReplacer("H0", all[0], "H1", all[1]).Replace(list))
		}
		for _, list := range []string{
			"SHA256 (a) = H0\nSHA256 (b) = H1\n", "# sums\nH0  a\nH1  caf\xe9\n", "H0\n# a comment\nH1\n", "hash,size\nH0,1\nH1,2\n",
			"H0 1 H1\nH1 2 H0\n", all[0][:40] + "  H1\n" + all[1][:40] + "  H0\n",
			"H0,1\nH1,2\n", "\"H0\",\"a\"\n\"H1\",\"b\"\n", "# paths\n./a\n./b\n", "./a\n./b\nc\n\nd\n", "./a\rc\n./b\n", "./a\n./c ./d\n./b\n",
		} {
			if got := put(http.StatusOK, list); !strings.Contains(got, `"objects":2`) {
				t.Errorf("%q: %s", list, got)
			}
			put(http.StatusBadRequest, strings.NewReplacer("\n", "", "\r", "").Replace(list)) // as by curl -d
		}
		for _, list := range []string{"key not found\n", "./a\nH0\nb\n", "./a\n" + strings.Repeat("b\n", stores.MaxPath/2)} {
			put(http.StatusBadRequest, list)
		}
		put(http.StatusOK, "./a\n"+strings.Repeat("b\n", stores.MaxPath/2-2))
		put(http.StatusOK, "H0  "+strings.Repeat("directory/", 8)+"week 1.csv\n")
		put(http.StatusOK, "SHA256 (H0) = H0")
	})
}

// Three stores are near the first node, and one is far.
func TestRedirectsGoToTheNearestStoresThatWork(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const far, path, object = 4, "./file", "/tapestry/v1/objects/.%2Ffile"
		w := newStoreWorldOn(t, p2ptest.Config{Seed: 1, Latency: func(from, to int) time.Duration {
			if from == far || to == far {
				return 200 * time.Millisecond
			}
			return 5 * time.Millisecond
		}}, 6)
		for i, name := range []string{"a", "b", "c", "far"} {
			w.register(1+i, name, path)
		}
		expect := func(want string, within time.Duration) {
			t.Helper()
			got := map[string]bool{}
			for range 60 {
				began := time.Now()
				if got[w.storeOf(0, path)] = true; time.Since(began) > within {
					t.Fatalf("a redirect to %s took %v", want, time.Since(began))
				}
			}
			if got := strings.Join(slices.Sorted(maps.Keys(got)), " "); got != want {
				t.Fatalf("redirects to %s, want %s", got, want)
			}
		}
		w.pass(healthDelay)
		expect("a b c", 200*time.Millisecond)
		var brief, whole delegated.ReplicasReply
		began := time.Now()
		w.decode(w.api[0].get(object).body, &brief)
		if took := time.Since(began); took > 200*time.Millisecond || storeNames(brief.Replicas) != "a b c" || brief.Incomplete == "" {
			t.Errorf("after %v: %+v", took, brief)
		}
		if w.decode(w.api[0].get(object+"?limit=4").body, &whole); len(whole.Replicas) != 4 || whole.Incomplete != "" {
			t.Errorf("with a limit: %+v", whole)
		}
		w.net.Partition(1)
		w.set("b", emptied)
		w.pass(healthDelay / 2)
		expect("c", 1500*time.Millisecond)
		w.set("c", denying)
		w.pass(healthDelay)
		expect("far", 2*time.Second)
	})
}

func TestRedirectsGive404AfterTheHoldersDeath(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newStoreWorld(t, 1, 4)
		w.register(3, "a", "./file")
		s := serve(t, w.nodes[0], delegated.Config{Requests: 1})
		w.net.Partition(3)
		began, first := time.Now(), make(chan reply)
		go func() { first <- s.get(pathsURL + "file") }()
		synctest.Wait()
		if r := s.get(pathsURL + "file"); r.status != http.StatusNotFound || r.header.Get("Tapestry-Reason") != "busy" {
			t.Errorf("beyond the limit: %+v", r)
		}
		if r := <-first; r.status != http.StatusNotFound || r.header.Get("Tapestry-Reason") == "absent" || time.Since(began) > 3*time.Second {
			t.Errorf("after %v: %+v", time.Since(began), r)
		}
		w.pass(time.Minute)
		w.call(0, http.StatusNotFound, "GET", "/tapestry/v1/nearest/.%2Ffile", "")
		w.call(0, http.StatusServiceUnavailable, "GET", "/tapestry/v1/objects/.%2Ffile", "")
		if got := w.storeOf(0, "./file"); got != "unreachable" {
			t.Errorf("the reason is %s", got)
		}
	})
}

func TestCheckAsksForAnnouncedObjects(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, all := newStoreWorld(t, 1, 2), hashes(0, 100)
		expect := func(object, want string) {
			t.Helper()
			w.pass(healthDelay)
			if got := w.holders(0, object)[object]; got != want {
				t.Fatalf("%s is at %q, want %q", object, got, want)
			}
		}
		w.set("locked", denying)
		w.set("paths", denying)
		w.register(1, "locked", all...)
		w.register(1, "paths", "./file")
		w.register(1, "open", all...)
		expect("./file", "absent")
		w.mu.Lock()
		w.evicted = map[string]bool{}
		for _, hash := range slices.Sorted(slices.Values(all))[:7] { // The check asks for these first.
			w.evicted["/"+hash] = true
		}
		w.mu.Unlock()
		expect(all[0], "locked open")
		if !w.hasCondition(1, "store_unverified") {
			t.Error("no warning about the store that denies access")
		}
		w.nodes[1].Close()
		w.set("open", emptied)
		w.start(1)
		expect(all[0], "locked")
		w.set("open", running)
		expect(all[0], "locked open")
	})
}

func TestRisksOfRedirectsAreReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, token := newStoreWorld(t, 1, 2), "secret"
		w.register(0, "a", "./own")
		w.register(1, "localhost", "./file")
		if w.hasCondition(0, "store_loopback") || !w.hasCondition(1, "store_loopback") {
			t.Error("want a warning only about the store on localhost")
		}
		s := serve(t, w.nodes[0], delegated.Config{CurrentToken: func() string { return token }})
		s.CheckRedirect = stayHere
		for _, c := range []struct {
			path    string
			status  int
			exposed bool
		}{
			{pathsURL + "file", http.StatusBadRequest, false},
			{"/tapestry/v1/nearest/.%2Fown", http.StatusFound, false},
			{"/tapestry/v1/nearest/.%2Ffile", http.StatusFound, true},
		} {
			if r := s.get(c.path, storeToken); r.status != c.status || w.hasCondition(0, "token_exposed") != c.exposed {
				t.Errorf("%+v: %+v, %v", c, r, w.nodes[0].Status().Conditions)
			}
		}
		if token = "new"; w.hasCondition(0, "token_exposed") {
			t.Error("the warning outlasts the token")
		}
	})
}

func TestLoopbackHasNoRateLimitByDefault(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		node := newOverlay(t, 1)[0]
		for _, c := range []struct {
			rate         float64
			from, header string
			limited      bool
		}{
			{0, "127.0.0.1:1", "", false}, {0, "[::1]:1", "Basic eDp5", false}, {0, "127.0.0.1:1", "Bearer guess", true},
			{0, "192.0.2.1:1", "", true}, {delegated.DefaultRate, "127.0.0.1:1", "", true},
		} {
			h, err := delegated.New(node, delegated.Config{Rate: c.rate})
			if err != nil {
				t.Fatal(err)
			}
			r, last := httptest.NewRequest("GET", "/none", nil), new(httptest.ResponseRecorder)
			r.RemoteAddr = c.from
			r.Header.Set("Authorization", c.header)
			for range 4*delegated.DefaultRate + 1 {
				last = httptest.NewRecorder()
				h.ServeHTTP(last, r)
			}
			if (last.Code == http.StatusTooManyRequests) != c.limited {
				t.Errorf("%+v: status %d", c, last.Code)
			}
		}
	})
}

func TestPathOfInvalidApplicationIsNoMiss(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := serve(t, newStoreWorld(t, 1, 1).nodes[0], delegated.Config{Token: "secret"})
		r := s.get("/tapestry/v1/paths/" + strings.Repeat("x", 1000) + "/file")
		if r.status != http.StatusBadRequest || r.header.Get("Tapestry-Reason") != "" {
			t.Errorf("%+v", r)
		}
	})
}
