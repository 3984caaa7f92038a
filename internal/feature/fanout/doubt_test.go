package fanout

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// A client learns of a partition only from the roots.
func TestRootsInAPartitionCountAsFailed(t *testing.T) {
	t.Parallel()
	for doubt, failed := range map[absence.Doubt]int{absence.None: 0, absence.NewRoot: 0, absence.Isolated: 1, absence.Minority: 1} {
		synctest.Test(t, func(t *testing.T) {
			a := newMesh(t, 2).members[0]
			a.doubt = doubt
			if r := a.send(t.Context(), 0, time.Second, nil); r != (Report{Reached: 2, Handled: 2, Failed: failed}) {
				t.Errorf("the root %v: %+v", doubt, r)
			}
		})
	}
}

// A call would otherwise query the whole overlay until its deadline.
func TestRoutersDoubtIsNotRetried(t *testing.T) {
	t.Parallel()
	silent := &wire.Unanswered{Digits: 1, Why: "no answer in time"}
	parts := []*wire.Unanswered{{Why: absence.OfRouter + absence.Minority.String()}, silent}
	r := resultOf(wholeOverlay()[0], &env.Outcome{Spread: env.Spread{Reached: 1, Failed: 2}, Unanswered: parts})
	if len(r.missing) != 1 || r.missing[0] != silent {
		t.Errorf("%v are retried", r.missing)
	}
}
