package urlcache

import (
	"net/http"
	"testing"
	"time"
)

func TestDecide(t *testing.T) {
	t.Parallel()
	now := time.Unix(1e9, 0)
	arrived := now.Add(-time.Second)
	stored := func(age, lifetime time.Duration) representation {
		return representation{Status: http.StatusOK, Digest: "d", Lifetime: lifetime, time: now.Add(-age)}
	}
	fresh, expired := stored(time.Minute-1, time.Minute), stored(time.Minute, time.Minute)
	borrowed, arriving, unsized := fresh, fresh, fresh
	tagged := expired
	tagged.WeakTag = `W/"1"`
	reset := stored(time.Minute, 0)
	reset.Header = http.Header{"Cache-Control": {"max-age=60"}}
	borrowed.borrowed = true
	arriving.Digest, arriving.Validator = "", `"1"`
	unsized.Digest, unsized.Validator, unsized.Size = "", `"1"`, -1
	control := func(value string) http.Header { return http.Header{"Cache-Control": {value}} }
	for _, c := range []struct {
		name string
		situation
		want action
	}{
		{"a POST", situation{method: http.MethodPost, latest: fresh}, relay},
		{"a GET with a body", situation{opaque: true, latest: fresh}, relay},
		{"fresh here", situation{latest: fresh}, serveFresh},
		{"fresh at a peer", situation{latest: fresh, private: true, hasTurn: true, phase: askedPeers}, serveFresh},
		{"fresh, and arriving", situation{latest: arriving}, serveFresh},
		{"fresh, but others cannot follow", situation{latest: unsized}, awaitTurn},
		{"fresh, but its body is lost", situation{latest: fresh, lost: true}, check},
		{"fresh, for another principal", situation{latest: borrowed, hasTurn: true, phase: queued}, check},
		{"from before the clock was set back", situation{latest: stored(-time.Hour, time.Minute), hasTurn: true, phase: queued}, check},
		{"no-store demands a check", situation{latest: fresh, header: control("no-store"), hasTurn: true, phase: queued}, check},
		{"as does max-age=0", situation{latest: fresh, header: control("max-age=0"), hasTurn: true, phase: queued}, check},
		{"checked since the arrival", situation{latest: stored(time.Second-1, 0), header: control("no-store")}, serveChecked},
		{"checked at the arrival", situation{latest: stored(time.Second, 0)}, awaitTurn},
		{"a copy here", situation{latest: tagged, private: true, hasTurn: true, phase: queued}, checkHead},
		{"which has been replaced", situation{latest: tagged, private: true, hasTurn: true, phase: sentHead}, askPeers},
		{"at an origin without HEAD", situation{latest: tagged, private: true, hasTurn: true, phase: queued, noHead: true}, askPeers},
		{"in an open overlay", situation{latest: tagged, hasTurn: true, phase: queued}, check},
		{"a copy that nothing can confirm", situation{latest: stored(time.Minute, 0), private: true, hasTurn: true, phase: queued}, check},
		{"which a peer may have fresh", situation{latest: reset, private: true, hasTurn: true, phase: queued}, askPeers},
		{"just expired", situation{latest: expired, private: true}, awaitTurn},
		{"then peers", situation{latest: expired, private: true, hasTurn: true, phase: queued}, askPeers},
		{"then the election", situation{private: true, hasTurn: true, phase: askedPeers}, awaitElected},
		{"which an outage makes useless", situation{latest: expired, private: true, hasTurn: true, phase: askedPeers, down: true}, check},
		{"unless nothing is stored", situation{private: true, hasTurn: true, phase: askedPeers, down: true}, awaitElected},
		{"nor is one needed without the turn", situation{private: true, phase: askedPeers}, check},
		{"then the origin", situation{private: true, hasTurn: true, phase: awaitedElected}, check},
		{"an open overlay", situation{hasTurn: true, phase: queued}, check},
		{"a range asks peers", situation{header: http.Header{"Range": {"bytes=1-"}}, private: true}, askPeers},
		{"but waits for nobody", situation{header: http.Header{"Range": {"bytes=1-"}}, private: true, phase: askedPeers}, check},
		{"nor does a HEAD", situation{method: http.MethodHead, private: true, phase: askedPeers}, check},
		{"of no use to others", situation{private: true, unshared: true}, check},
		{"a refusal may have ended", situation{latest: representation{Status: http.StatusNotFound, time: arrived}, refused: true, private: true}, recheck},
		{"and is never reused", situation{latest: representation{Status: http.StatusNotFound, time: now}, refused: true, hasTurn: true, phase: queued}, recheck},
		{"the file has appeared", situation{refused: true, retried: true, appeared: true}, awaitTurn},
		{"and another client has stored it", situation{latest: tagged, appeared: true, same: true, private: true}, check},
		{"an earlier version needs peers, and no HEAD", situation{latest: tagged, appeared: true, private: true, hasTurn: true, phase: queued}, askPeers},
		{"and the election", situation{latest: tagged, appeared: true, private: true, hasTurn: true, phase: askedPeers}, awaitElected},
		{"no client waits for a check that has just failed", situation{latest: tagged, retried: true, private: true}, checkHead},
		{"the origin has failed", situation{latest: expired, failed: true}, serveStale},
	} {
		if c.arrived, c.now = arrived, now; c.method == "" {
			c.method = http.MethodGet
		}
		if got := decide(c.situation); got != c.want {
			t.Errorf("%s: action %d, want %d", c.name, got, c.want)
		}
	}
}
