package urlcache

import (
	"net/http"
	"testing"
	"time"
)

func TestStandIns(t *testing.T) {
	t.Parallel()
	const ttl = time.Hour
	now := time.Unix(1e9, 0)
	// The digest of each response is its name.
	response := func(name string, status int, change ...func(*representation)) representation {
		e := representation{Status: status, Digest: name, time: now.Add(-ttl), Header: http.Header{}}
		for _, f := range change {
			f(&e)
		}
		return e
	}
	old := func(e *representation) { e.time = e.time.Add(-1) }
	fresh := func(e *representation) { e.Lifetime = 2 * ttl }
	strict := func(e *representation) { e.Header.Set("Cache-Control", "must-revalidate") }
	lasting := func(e *representation) { e.Header.Set("Cache-Control", "must-revalidate, max-age=3601") }
	borrowed := func(e *representation) { e.borrowed = true }
	credentialed := func(e *representation) { e.Credentialed = true }
	volatile := func(e *representation) { e.volatile = true }
	variant := func(e *representation) { e.Variant = "other" }
	list := func(all ...representation) []representation { return all }
	a, b, pin := response("a", 200), response("b", 200), response("p", 200, old)
	for _, c := range []struct {
		name string
		outage
		want string
	}{
		{"nothing", outage{}, ""},
		{"the latest first, and a pin at any age", outage{known: list(a, b), pinned: pin}, "abp"},
		{"too old", outage{known: list(response("a", 200, old))}, ""},
		{"old, but fresh", outage{known: list(response("a", 200, old, fresh))}, "a"},
		{"another variant", outage{known: list(response("a", 200, variant), b)}, "b"},
		{"a refusal comes first at any age", outage{known: list(response("r", 403, old), b)}, "rb"},
		{"an earlier refusal", outage{known: list(a, response("r", 403), b)}, "ab"},
		{"a challenge", outage{known: list(response("r", 401))}, "r"},
		{"no-store hides all before it", outage{known: list(response("n", 0), b), pinned: pin}, ""},
		{"a POST does not", outage{known: list(response("n", 0, volatile), b)}, "b"},
		{"must-revalidate", outage{known: list(response("a", 200, strict), b)}, ""},
		{"must-revalidate, and fresh", outage{known: list(response("a", 200, strict, fresh))}, "a"},
		{"must-revalidate, and checked only for its token", outage{known: list(response("a", 200, lasting))}, "a"},
		{"must-revalidate, offline", outage{known: list(response("a", 200, strict)), offline: true}, "a"},
		{"a range is of the latest version", outage{known: list(a, b), ranged: true}, "a"},
		{"public for everyone", outage{known: list(response("a", 200, borrowed))}, "a"},
		{"public for other credentials", outage{known: list(response("a", 200, borrowed, credentialed))}, ""},
		{"public, but the client was refused", outage{known: list(response("a", 200, borrowed), response("r", 403))}, "r"},
	} {
		c.now, c.ttl = now, ttl
		var got string
		for _, e := range standIns(c.outage) {
			got += e.Digest
		}
		if got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}
