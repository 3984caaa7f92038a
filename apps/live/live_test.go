package live

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// overlay is a fake Overlay that counts the calls of Look.
type overlay struct{ looks int }

func (o *overlay) Look(context.Context, string) (View, error) {
	o.looks++
	return View{Self: "me"}, nil
}

func (o *overlay) Search(_ context.Context, _, object string) (Search, error) {
	return Search{}, errors.New("no " + object)
}

type fakeStage struct{ overlay }

func (*fakeStage) Publish(context.Context, string, string) ([][]Hop, error)   { return nil, nil }
func (*fakeStage) Unpublish(context.Context, string, string) ([][]Hop, error) { return nil, nil }
func (*fakeStage) Kill(context.Context, string) error                         { return nil }

func request(h http.Handler, method, url string, headers ...string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(method, url, strings.NewReader(`{"node":"x"}`)), httptest.NewRecorder()
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	h.ServeHTTP(w, r)
	return w
}

// Another site cannot read or modify anything through its visitor's browser. Only a Stage can be
// modified at all.
func TestCrossSiteRequestsAreRejected(t *testing.T) {
	real, demo := Handler(new(overlay)), Handler(new(fakeStage))
	for _, c := range []struct {
		h           http.Handler
		method, url string
		origin      string
		want        int
	}{
		{real, "GET", "http://127.0.0.1:8191/live/", "", 200},
		{demo, "GET", "http://127.0.0.1:8191/", "", 302},
		{real, "GET", "http://[::1]:8191/live/page.js", "", 200},
		{real, "GET", "http://localhost/live/view", "http://localhost", 200},
		{real, "GET", "http://evil.example:8191/live/view", "", 403},
		{real, "GET", "http://127.0.0.1:8191/live/view", "http://evil.example", 403},
		{real, "GET", "http://127.0.0.1:8191/live/view", "null", 403},
		{real, "GET", "http://127.0.0.1:8191/live/static/page.js", "", 404},
		{real, "POST", "http://127.0.0.1:8191/live/kill", "", 404},
		{real, "POST", "http://127.0.0.1:8191/live/publish", "", 404},
		{real, "POST", "http://127.0.0.1:8191/live/unpublish", "", 404},
		{demo, "POST", "http://127.0.0.1:8191/live/unpublish", "", 200},
		{demo, "POST", "http://127.0.0.1:8191/live/kill", "http://127.0.0.1:8191", 200},
		{demo, "POST", "http://127.0.0.1:8191/live/kill", "http://127.0.0.1:1", 403},
		{demo, "GET", "http://127.0.0.1:8191/live/search?object=this", "", 502},
	} {
		w := request(c.h, c.method, c.url, "Origin", c.origin)
		if w.Code != c.want || !strings.Contains(w.Header().Get("Content-Security-Policy"), "default-src 'none'") {
			t.Errorf("%s %s from %q: %d, want %d; %v", c.method, c.url, c.origin, w.Code, c.want, w.Header())
		}
	}
}

func TestViewIsCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := new(overlay)
		h := Handler(o)
		for range 40 {
			if w := request(h, "GET", "http://127.0.0.1/live/view"); !strings.Contains(w.Body.String(), `"self":"me"`) {
				t.Fatal(w.Body)
			}
			time.Sleep(viewTTL / 10)
		}
		if o.looks != 4 {
			t.Errorf("%d looks within four times %v", o.looks, viewTTL)
		}
	})
}
