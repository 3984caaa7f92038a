package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// awaited is an operation that keeps its outcome.
type awaited struct{ outcome *env.Outcome }

func (*awaited) arrived(*member)        {}
func (a *awaited) ended(o *env.Outcome) { a.outcome = o }

// lookupsAfterStall stalls one of three nodes for a minute, in which another publishes objects. It
// returns how many of these the node looks up as it resumes, and how many it reports as absent.
func lookupsAfterStall(t *testing.T, seed uint64, without Without) (total, absent int) {
	t.Helper()
	c := trusting(small(3))
	c.Seed, c.Without, c.Fast = seed, append(c.Without, without...), true
	r, err := prepare(c)
	if err == nil {
		err = r.begin()
	}
	if err != nil {
		t.Fatal(err)
	}
	sleeper, server := r.people.active[0], r.people.active[1]
	r.world.Stall(sleeper.host, time.Minute)
	r.world.Run(50 * time.Second) // The others declare it dead.
	var lookups []*awaited
	for range 20 {
		guid, publish, lookup := r.guid(), &awaited{}, &awaited{}
		r.ask(server, publish, func(call env.Call) env.Local {
			return &env.PublishRequest{Call: call, GUID: guid, App: app, Deadline: r.world.Now().Add(deadline)}
		})
		r.world.After(10*time.Second, func() {
			if publish.outcome == nil || publish.outcome.Status != env.OK {
				return
			}
			lookups = append(lookups, lookup)
			r.ask(sleeper, lookup, func(call env.Call) env.Local {
				return &env.LocateRequest{Call: call, GUID: guid, App: app, Deadline: r.world.Now().Add(deadline)}
			})
		})
	}
	r.world.Run(3 * deadline)
	for _, l := range lookups {
		if l.outcome.Status == env.Absent {
			absent++
		}
	}
	return len(lookups), absent
}

// Among few nodes, one may be most of an object's roots. If it trusts the others, as in a private
// overlay, it also asks no witness. The control shows what the detection of stalls prevents.
func TestStallDetectionPreventsWrongAbsence(t *testing.T) {
	t.Parallel()
	for _, without := range []Without{nil, {"stalls"}} {
		total, absent := 0, 0
		for seed := range uint64(20) {
			n, wrong := lookupsAfterStall(t, seed+1, without)
			total += n
			absent += wrong
		}
		t.Logf("without %v: %d of %d lookups report a published object as absent", without, absent, total)
		if isControl := without != nil; total == 0 || (absent > 0) != isControl {
			t.Errorf("without %v: %d of %d lookups are wrong", without, absent, total)
		}
	}
}
