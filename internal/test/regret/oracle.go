package regret

import (
	"cmp"
	"time"
)

// playOracle is the Player that the others are compared with.
func playOracle(w *World) {
	var schedule Schedule
	var start func(c Call, try int)
	start = func(c Call, try int) {
		wasted := time.Duration(0)
		if i := w.best(c, schedule.Now); i >= 0 {
			rtt := w.Replicas[i].RTT
			delay, _ := w.Serve(i, c, try, schedule.Now+rtt/2)
			if rtt+delay < w.Timeout {
				w.Served(i, c, rtt+delay)
				return
			}
			wasted = w.Timeout
		}
		if try+1 < w.Tries {
			schedule.After(wasted, func() { start(c, try+1) })
		}
	}
	schedule.Run(w.Calls(), func(c Call) { start(c, 0) }, func(time.Duration) {})
}

// best returns the replica that is likeliest to serve a call, or -1 if none can. Among equally
// likely ones, it avoids the weight 0, and then takes the quickest of the preferred zone, or else
// the quickest.
func (w *World) best(c Call, now time.Duration) int {
	best, bestRank := -1, rank{hangs: 1}
	for i, r := range w.Replicas {
		if !r.Serves(c.Object) {
			continue
		}
		b := w.behaviorOf(i, c, now+r.RTT/2)
		next := rank{hangs: b.hangs, took: r.RTT + b.delay}
		if r.Weight() == 0 {
			next.drained = 1
		}
		if !w.isPreferred(i) {
			next.abroad = 1
		}
		if !b.declines && next.took < w.Timeout && next.precedes(bestRank) {
			best, bestRank = i, next
		}
	}
	return best
}

type rank struct {
	hangs   float64
	drained int
	abroad  int
	took    time.Duration
}

func (a rank) precedes(b rank) bool {
	return cmp.Or(cmp.Compare(a.hangs, b.hangs), cmp.Compare(a.drained, b.drained),
		cmp.Compare(a.abroad, b.abroad), cmp.Compare(a.took, b.took)) < 0
}
