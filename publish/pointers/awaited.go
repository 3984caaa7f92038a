package pointers

import (
	"maps"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A node joins without waiting for the pointers that it becomes responsible for, because there may
// be millions. Until they have arrived, it must not claim that an object is absent.

// Transfers is the part of a Store that tracks the neighbors' unfinished hand-overs to this node,
// by sender.
type Transfers struct {
	until map[wire.ServerRef]mono.Time // when each is considered abandoned

	// These fields limit how long peers can keep this node from reporting objects absent.
	periodEnd mono.Time
	spent     time.Duration // time spent waiting in this period, as of spentAt
	spentAt   mono.Time
}

const (
	// transferTimeout is how long a transfer is awaited without a sign of progress.
	transferTimeout = 15 * time.Second
	// A node waits for transfers during at most awaitBudget of each awaitPeriod.
	awaitBudget = 10 * time.Minute
	awaitPeriod = time.Hour
	maxAwaited  = 256
)

// Await records that a transfer has begun or has made progress.
func (a *Transfers) Await(from wire.ServerRef, now mono.Time) {
	a.advance(now)
	if a.until == nil {
		a.until = make(map[wire.ServerRef]mono.Time)
	}
	if a.spent < awaitBudget && (len(a.until) < maxAwaited || a.until[from] != 0) {
		a.until[from] = now.Add(transferTimeout)
	}
}

// Awaits reports whether a transfer is unfinished.
func (a *Transfers) Awaits(from wire.ServerRef, now mono.Time) bool { return a.until[from] > now }

// Received records that a transfer has finished.
func (a *Transfers) Received(from wire.ServerRef, now mono.Time) {
	a.advance(now)
	delete(a.until, from)
}

// Incomplete reports whether any transfer is unfinished.
func (a *Transfers) Incomplete(now mono.Time) bool { return a.last() > now }

func (a *Transfers) last() (last mono.Time) {
	for _, until := range a.until { // unordered: selects the maximum
		last = max(last, until)
	}
	return last
}

// advance accounts for the time up to now, and forgets abandoned transfers.
func (a *Transfers) advance(now mono.Time) {
	a.spent += max(min(now, a.last()).Sub(a.spentAt), 0)
	a.spentAt = now
	if now >= a.periodEnd {
		a.periodEnd, a.spent = now.Add(awaitPeriod), 0
	}
	maps.DeleteFunc(a.until, func(_ wire.ServerRef, until mono.Time) bool { return until <= now })
}
