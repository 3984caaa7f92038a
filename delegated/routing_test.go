package delegated_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/delegated"
)

func sorted(ids []peer.ID) []peer.ID { return slices.Sorted(slices.Values(ids)) }

var cacheControlPattern = regexp.MustCompile(`^public, max-age=(\d+), stale-while-revalidate=(\d+), stale-if-error=(\d+)$`)

// cacheTimes returns the fresh and stale periods of a response's Cache-Control header, in seconds.
func cacheTimes(t *testing.T, r reply) (age, stale int) {
	t.Helper()
	m := cacheControlPattern.FindStringSubmatch(r.header.Get("Cache-Control"))
	if m == nil {
		t.Fatalf("Cache-Control: %q", r.header.Get("Cache-Control"))
	}
	age, _ = strconv.Atoi(m[1])
	stale, _ = strconv.Atoi(m[2])
	if m[2] != m[3] {
		t.Errorf("Cache-Control: %q", m[0])
	}
	return age, stale
}

// Provider responses have the headers that the specification requires, as JSON and as NDJSON, and
// honor the filter parameters.
func TestProvidersResponseHeaders(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := newOverlay(t, 4)
		s, content := serve(t, nodes[3], delegated.Config{}), cidOf(t, "content")
		for _, n := range nodes[:2] {
			if err := n.Routing().Provide(t.Context(), content, true); err != nil {
				t.Fatal(err)
			}
		}
		path := "/routing/v1/providers/" + content.String()
		for form, want := range map[string]string{"": "application/json", "*/*": "application/json", "application/x-ndjson": "application/x-ndjson"} {
			r := s.get(path, "Accept: "+form, "Origin: https://example.org")
			if form == "" {
				r = s.get(path, "Origin: https://example.org")
			}
			age, stale := cacheTimes(t, r)
			if age < 30 || age+stale > 105 || r.status != http.StatusOK {
				t.Errorf("%q: %d, %s", form, r.status, r.header.Get("Cache-Control"))
			}
			if r.header.Get("Content-Type") != want || r.header.Get("Access-Control-Allow-Origin") != "*" ||
				!slices.Contains(r.header.Values("Vary"), "Accept") || r.header.Get("Last-Modified") == "" {
				t.Errorf("%q: %v", form, r.header)
			}
			if strings.Count(r.body, `"Schema":"peer"`) != 2 {
				t.Errorf("%q: %s", form, r.body)
			}
		}
		for query, want := range map[string]int{
			"filter-protocols=transport-bitswap,unknown": 2, "filter-protocols=transport-ipfs-gateway-http": 0,
			"filter-addrs=quic-v1": 2, "filter-addrs=tcp": 0, "filter-addrs=!quic-v1": 0, "filter-addrs=unknown,quic-v1": 2,
		} {
			for _, form := range []string{"application/json", "application/x-ndjson"} {
				if r := s.get(path+"?"+query, "Accept: "+form); r.status != http.StatusOK || strings.Count(r.body, `"Schema":"peer"`) != want {
					t.Errorf("%s as %s: %d %s, want %d providers", query, form, r.status, r.body, want)
				}
			}
		}
		r := s.get("/routing/v1/providers/" + cidOf(t, "unpublished").String())
		if age, stale := cacheTimes(t, r); r.status != http.StatusOK || age != 15 || stale != 15 || !strings.Contains(r.body, `"Providers":[]`) {
			t.Errorf("unpublished content: %d, %v, %s", r.status, r.header, r.body)
		}
		if r := s.get(path, "Accept-Encoding: gzip"); r.header.Get("Content-Encoding") != "gzip" {
			t.Errorf("compressed: %v", r.header)
		}
		r = s.request(http.MethodOptions, path, "", "Origin: https://example.org", "Access-Control-Request-Method: GET")
		if r.header.Get("Access-Control-Allow-Origin") != "*" || !strings.Contains(r.header.Get("Access-Control-Allow-Methods"), "GET") {
			t.Errorf("preflight: %d, %v", r.status, r.header)
		}
	})
}

// Error responses explain the error and are not cacheable.
func TestErrorResponses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := newOverlay(t, 1)[0]
		s := serve(t, n, delegated.Config{})
		content := cidOf(t, "content").String()
		for _, test := range []struct {
			method, path, header string
			status               int
			wantText             string
		}{
			{"GET", "/routing/v1/providers/nonsense", "", 422, "CID"},
			{"GET", "/routing/v1/peers/nonsense", "", 422, "PeerID"},
			{"GET", "/routing/v1/dht/closest/peers/nonsense", "", 422, "key"},
			{"GET", "/routing/v1/ipns/nonsense", "", 400, "CID"},
			{"GET", "/routing/v1/else", "", 400, "is not a path of Delegated Routing V1"},
			{"DELETE", "/routing/v1/providers/" + content, "", 501, "is not supported"},
			{"POST", "/tapestry/v1/objects", "", 403, "no token"},
			{"GET", "/tapestry/v1/objects/nonsense", "", 400, "neither a GUID"},
			{"GET", "/tapestry/v1/objects/" + content + "?limit=x", "", 400, "limit"},
			{"GET", "/tapestry/v1/objects/" + content + "?limit=99", "", 400, "Limit(99)"},
			{"GET", "/tapestry/v1/objects/" + content + "?local=perhaps", "", 400, "local"},
			{"GET", "/tapestry/v1/objects/" + content, "", 404, "no such object"},
		} {
			if test.header == "" {
				test.header = "Accept: */*"
			}
			r := s.request(test.method, test.path, "", test.header)
			if r.status != test.status || !strings.Contains(r.body, test.wantText) {
				t.Errorf("%s %s: %d %q, want %d with %q", test.method, test.path, r.status, r.body, test.status, test.wantText)
			}
			if cache := r.header.Get("Cache-Control"); strings.Contains(cache, "max-age") {
				t.Errorf("%s %s: %s", test.method, test.path, cache)
			}
		}
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
		for _, path := range []string{"/routing/v1/providers/" + content, "/routing/v1/dht/closest/peers/" + content, "/tapestry/v1/objects/" + content} {
			if r := s.get(path); r.status != http.StatusServiceUnavailable || r.header.Get("Retry-After") != "1" {
				t.Errorf("%s of a node that is closed: %d, %v: %s", path, r.status, r.header, r.body)
			}
		}
	})
}

// /readyz succeeds while the node is a member, and gives the reason when it is not. /healthz always
// succeeds.
func TestReadinessReportsReasons(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := newOverlay(t, 1)[0]
		s := serve(t, n, delegated.Config{})
		if r := s.get("/readyz"); r.status != http.StatusOK || !strings.Contains(r.body, `"ready":true`) {
			t.Errorf("a member: %d %s", r.status, r.body)
		}
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second) // bubble: the cached readiness expires
		if r := s.get("/readyz"); r.status != http.StatusServiceUnavailable || !strings.Contains(r.body, "it is closed") {
			t.Errorf("closed: %d %s", r.status, r.body)
		}
		if r := s.get("/healthz"); r.status != http.StatusOK {
			t.Errorf("/healthz: %d %s", r.status, r.body)
		}
	})
}

// A client that exceeds its rate limit gets status 429 until a second has passed. Health checks are
// exempt.
func TestRateLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := serve(t, newOverlay(t, 1)[0], delegated.Config{Rate: 2})
		for i := range 8 {
			if r := s.get("/tapestry/v1/node"); r.status != http.StatusOK {
				t.Fatalf("request %d: %d", i, r.status)
			}
		}
		r := s.get("/tapestry/v1/node")
		if r.status != http.StatusTooManyRequests || r.header.Get("Retry-After") != "1" || r.header.Get("Access-Control-Allow-Origin") != "*" {
			t.Errorf("%d %v", r.status, r.header)
		}
		if r := s.get("/healthz"); r.status != http.StatusOK {
			t.Errorf("/healthz while rate-limited: %d", r.status)
		}
		time.Sleep(time.Second) // bubble: the rate limiter refills
		if r := s.get("/tapestry/v1/node"); r.status != http.StatusOK {
			t.Errorf("a second later: %d", r.status)
		}
	})
}

// Other nodes find objects that were published over HTTP, until the objects are withdrawn.
func TestObjectsPublishAndWithdraw(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := newOverlay(t, 4)
		s := serve(t, nodes[0], delegated.Config{Token: "secret", Except: []tapestry.AppID{"files"}})
		token, content, guid := "Authorization: Bearer secret", cidOf(t, "content"), tapestry.GUIDFromBytes([]byte("thing"))
		body := fmt.Sprintf(`{"objects":[%q,%q,%q]}`, content, guid, guid)
		post := func(path, body string, heads ...string) reply {
			t.Helper()
			return s.request(http.MethodPost, "/tapestry/v1/objects"+path, body, heads...)
		}
		for name, r := range map[string]reply{"no token": post("", body), "another": post("", body, token+"s"), "basic auth": post("", body, "Authorization: Basic secret")} {
			if r.status != http.StatusUnauthorized || r.header.Get("WWW-Authenticate") != "Bearer" {
				t.Errorf("%s: %d %s", name, r.status, r.body)
			}
		}
		for body, wantText := range map[string]string{
			"": "EOF", "{": "EOF", `{"objects":[]}`: "the list is empty", `{"objects":["x"]}`: "objects[0]", `{"object":["x"]}`: "unknown field",
			`{"objects":["` + strings.Repeat(`x","`, delegated.MaxObjects) + `x"]}`:             "at most 20000",
			`{"app":"` + strings.Repeat("a", 129) + `","objects":["` + content.String() + `"]}`: "app",
		} {
			if r := post("", body, token); r.status != http.StatusBadRequest || !strings.Contains(r.body, wantText) {
				t.Errorf("%.40s: %d %s, want %s", body, r.status, r.body, wantText)
			}
		}
		if r := post("", `{"app":"`+strings.Repeat("a", 5<<20)+`"}`, token); r.status != http.StatusRequestEntityTooLarge {
			t.Errorf("a huge body: %d %s", r.status, r.body)
		}
		if r := post("", fmt.Sprintf(`{"app":"files","objects":[%q]}`, guid), token); r.status != http.StatusForbidden {
			t.Errorf("application in Except: %d %s", r.status, r.body)
		}
		var report delegated.ObjectsReply
		r := post("", body, token)
		if err := json.Unmarshal([]byte(r.body), &report); err != nil || report.Done != 2 || len(report.Failed) != 0 || report.Messages == 0 {
			t.Fatalf("published: %d %s", r.status, r.body)
		}
		other := serve(t, nodes[3], delegated.Config{})
		for _, object := range []string{content.String(), guid.String()} {
			var found delegated.ReplicasReply
			r := other.get("/tapestry/v1/objects/" + object)
			if err := json.Unmarshal([]byte(r.body), &found); err != nil || len(found.Replicas) != 1 || found.Replicas[0].ID != nodes[0].ID() || found.Replicas[0].Zone != "eu/a" {
				t.Errorf("%s: %d %s", object, r.status, r.body)
			}
			if r := other.get("/tapestry/v1/objects/" + object + "?zone=eu/b&local=true"); r.status != http.StatusNotFound {
				t.Errorf("%s in another zone: %d %s", object, r.status, r.body)
			}
		}
		r = post("/withdraw", body, token)
		if err := json.Unmarshal([]byte(r.body), &report); err != nil || report.Done != 2 {
			t.Fatalf("withdrawn: %d %s", r.status, r.body)
		}
		if r := other.get("/tapestry/v1/objects/" + guid.String()); r.status != http.StatusNotFound {
			t.Errorf("withdrawn: %d %s", r.status, r.body)
		}
	})
}
