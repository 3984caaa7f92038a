package membership

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

func TestLateRechecksAreSpacedAndBounded(t *testing.T) {
	for _, left := range []uint8{0, 1, lateRechecks} {
		e := newPartEnv(t, surrogate.Active)
		q, dead := e.newProbeQueue(1), e.known.find(e.learn("a"))
		e.tables.Away = []idspace.ID{e.learn("b")}
		e.known.markGone(dead.id, e.Now().Add(deadRetryDelay))
		dead.lateRechecks = left
		if q.needsRecheck(e, dead, wire.Use_USE_SOLE) {
			t.Errorf("%d left: a recheck is due during the backoff", left)
		}
		dead.ignoredUntil = e.Now()
		if due := q.needsRecheck(e, dead, wire.Use_USE_SOLE); due != (left > 0) {
			t.Errorf("%d left: due is %v after the backoff", left, due)
		}
	}
}

// A merge clears the marks of dead nodes, but shows no way to reach them. Under high churn, such a
// node must still be rechecked, and count as possibly cut off until then.
func TestRecheckOutlastsMerge(t *testing.T) {
	e := newPartEnv(t, surrogate.Active)
	q, dead := e.newProbeQueue(1), e.known.find(e.learn("a"))
	e.known.markGone(dead.id, e.Now().Add(deadRetryDelay))
	dead.recheck = true
	e.known.clearAllGone(e.Now())

	q.hubDeclinedUntil = e.Now().Add(unreachableTTL)
	if got := q.maybeCutOff(e.Now()); len(got) != 1 {
		t.Errorf("%d nodes may be cut off, want 1", len(got))
	}
	e.tables.Away = []idspace.ID{e.learn("b")}
	q.recheckDead(e)
	e.expect("probe a")
}
