package publish

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// runWaits holds the withdrawals that wait for the holders of runs.
type runWaits struct {
	timers *timers

	pending []*runWait
}

// A runWait waits until the holders of runs know of a withdrawal.
type runWait struct {
	segments []*pointers.Segment // those that are still settling
	until    mono.Time           // extended whenever one has settled
	deadline mono.Time
	done     func(env.Env)
}

// add calls done when the segments have settled, when none has for retryTimeout, or at the
// deadline. A holder that misses a withdrawal gets it later, or lets the run expire.
func (rw *runWaits) add(e env.Env, segments []*pointers.Segment, deadline mono.Time, done func(env.Env)) {
	rw.pending = append(rw.pending, &runWait{segments, e.Now().Add(retryTimeout), deadline, done})
	rw.timers.arm(e, timerRunCalls, e.Now())
}

func (rw *runWaits) endSettled(e env.Env) {
	var ended []*runWait
	rw.pending = slices.DeleteFunc(rw.pending, func(w *runWait) bool {
		before := len(w.segments)
		w.segments = slices.DeleteFunc(w.segments, settled)
		if len(w.segments) < before {
			w.until = e.Now().Add(retryTimeout)
		}
		if at := min(w.until, w.deadline); len(w.segments) > 0 && at > e.Now() {
			rw.timers.arm(e, timerRunCalls, at)
			return false
		}
		ended = append(ended, w)
		return true
	})
	for _, w := range ended {
		w.done(e)
	}
}

func settled(seg *pointers.Segment) bool {
	r := seg.State.Run
	return r == nil || (!r.Stale && !slices.ContainsFunc(r.Progress, func(at pointers.Progress) bool { return at.Settling }))
}
