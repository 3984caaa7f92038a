package regret

import (
	"math/rand/v2"
	"sync"
	"time"
)

// A World plays the replicas of a scenario, and keeps the score. It is safe for concurrent use.
type World struct {
	Scenario

	mu     sync.Mutex
	freeAt []time.Duration // when each replica has the capacity for another call
	scores []score         // by phase
}

// A score sums up the measured calls of a phase that were served.
type score struct {
	served  int
	latency time.Duration
	way     time.Duration // the part of latency that is distance
	drained int           // by a replica with weight 0
	abroad  int           // outside the preferred zone
}

func newWorld(s Scenario) *World {
	return &World{Scenario: s, freeAt: make([]time.Duration, len(s.Replicas)), scores: make([]score, s.Phases)}
}

// A behavior is what a replica would do with a call.
type behavior struct {
	delay    time.Duration // until the reply, including the queue
	hangs    float64       // probability
	declines bool
	freeAt   time.Duration // the replica's next value
}

func (w *World) phaseOf(c Call) int { return c.Number / (w.Learning + w.Measured) }

// behaviorOf returns the behavior of a replica for a call that arrives at the time now.
func (w *World) behaviorOf(replica int, c Call, now time.Duration) behavior {
	r := w.Replicas[replica]
	b := behavior{delay: w.Work, hangs: w.Tail, freeAt: w.freeAt[replica]}
	fault, isFirst := r.Faults[w.phaseOf(c)], c.Object == r.Objects[0]
	queue := max(b.freeAt-now, 0)
	switch {
	case fault == Hangs, fault == HangsOne && isFirst:
		b.hangs = 1
	case fault == Flaky, fault == FlakyOne && isFirst:
		b.hangs = flakyShare
	case fault == Slow:
		b.delay *= slowdown
	case fault == Declines, fault == DeclinesOne && isFirst, fault == Sheds && queue > 0:
		b.declines = true
	case fault == Queues, fault == Sheds:
		b.delay += queue
		if r.RTT+b.delay < w.Timeout { // It skips the calls that it cannot finish in time.
			b.freeAt = now + queue + 2*w.Interval
		}
	}
	return b
}

// Serve returns how long a replica takes for one try of a call, or that it declines. now is the
// time since the first call. Chance depends only on the try, so all players have the same luck.
func (w *World) Serve(replica int, c Call, try int, now time.Duration) (delay time.Duration, declines bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	b := w.behaviorOf(replica, c, now)
	w.freeAt[replica] = b.freeAt
	if b.declines {
		return 0, true
	}
	luck := rand.New(rand.NewPCG(w.Seed, uint64(c.Number*w.Tries+try)*0x9e3779b97f4a7c15))
	if luck.Float64() < b.hangs {
		return 2 * w.Timeout, false
	}
	return b.delay, false
}

// Served records that a replica has served a call, with a try that took the given time.
func (w *World) Served(replica int, c Call, took time.Duration) {
	if c.Number%(w.Learning+w.Measured) < w.Learning {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	s := &w.scores[w.phaseOf(c)]
	s.served++
	s.latency += took
	s.way += w.Replicas[replica].RTT
	if w.Replicas[replica].Weight() == 0 {
		s.drained++
	}
	if !w.isPreferred(replica) {
		s.abroad++
	}
}

func (w *World) isPreferred(replica int) bool {
	return w.Prefer == "" || w.Prefer == w.Replicas[replica].Zone()
}
