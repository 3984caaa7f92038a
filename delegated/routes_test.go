package delegated_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry/delegated"
)

// The expected status codes come from https://specs.ipfs.tech/routing/http-routing-v1/, IPIP-476
// and IPIP-513.
func TestStatusCodesFollowSpecification(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := newOverlay(t, 1)[0]
		s := serve(t, n, delegated.Config{})
		content, me := cidOf(t, "content").String(), peerOf(n).String()
		for _, test := range []struct {
			method, path, header string
			status               int
			kind                 string
		}{
			{"GET", "/providers/" + content, "", 200, "application/json"},
			{"HEAD", "/providers/" + content, "", 200, "application/json"},
			{"GET", "/dht/closest/peers/" + content, "", 200, "application/json"},
			{"GET", "/peers/" + me, "Accept: application/x-ndjson", 200, "application/x-ndjson"},
			{"HEAD", "/peers/" + me, "", 200, "application/json"},
			{"GET", "/providers/" + content, "Accept: text/html", 200, "application/json"},
			{"GET", "/providers/" + content, "Accept: text/html, image/gif, *; q=.2, */*; q=.2", 200, "application/json"},
			{"GET", "/providers/" + content, "Accept: application/json, application/x-ndjson", 200, "application/x-ndjson"},
			{"GET", "/providers/nonsense", "", 422, "text/plain"},
			{"GET", "/peers/nonsense", "", 422, "text/plain"},
			{"GET", "/dht/closest/peers/nonsense", "", 422, "text/plain"},
			{"GET", "/ipns/nonsense", "", 400, "text/plain"},
			{"PUT", "/ipns/nonsense", "Content-Type: application/vnd.ipfs.ipns-record", 400, "text/plain"},
			{"PUT", "/ipns/" + me, "Content-Type: text/plain", 406, "text/plain"},
			{"POST", "/providers/" + content, "", 501, "text/plain"},
			{"DELETE", "/ipns/" + me, "", 501, "text/plain"},
			{"POST", "/providers/", "", 501, "text/plain"},
			{"PUT", "/peers", "", 501, "text/plain"},
			{"PUT", "/peers/", "", 501, "text/plain"},
			{"GET", "/else", "", 400, "text/plain"},
			{"POST", "/else", "", 400, "text/plain"},
			{"OPTIONS", "/providers/" + content, "", 204, ""},
		} {
			if test.header == "" {
				test.header = "Accept: */*"
			}
			r := s.request(test.method, "/routing/v1"+test.path, "", test.header)
			if r.status != test.status || !strings.HasPrefix(r.header.Get("Content-Type"), test.kind) {
				t.Errorf("%s %s, %s: %d %v, want %d and %s", test.method, test.path, test.header, r.status, r.header, test.status, test.kind)
			}
			if r.header.Get("Access-Control-Allow-Origin") != "*" || r.header.Get("Access-Control-Allow-Methods") != "GET, PUT, OPTIONS" {
				t.Errorf("%s %s: missing CORS headers: %v", test.method, test.path, r.header)
			}
			if test.method == http.MethodHead && r.body != "" {
				t.Errorf("HEAD %s has the body %q", test.path, r.body)
			}
		}
	})
}

// The CORS preflight allows custom request headers, such as those that tracing libraries add.
func TestCORSAllowsCustomHeaders(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := serve(t, newOverlay(t, 1)[0], delegated.Config{})
		for _, path := range []string{"providers", "providers/", "providers/x", "peers/x", "dht/closest/peers/x", "ipns/x"} {
			r := s.request(http.MethodOptions, "/routing/v1/"+path, "",
				"Origin: https://example.org", "Access-Control-Request-Method: GET", "Access-Control-Request-Headers: traceparent")
			if r.status != http.StatusNoContent || r.header.Get("Access-Control-Allow-Headers") != "*" {
				t.Errorf("%s: %d %v", path, r.status, r.header)
			}
		}
	})
}
