package dial

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const (
	// MaxBackoffs is the number of nodes whose failed dials are remembered.
	MaxBackoffs = 256
	// The backoff after a failure doubles within these bounds.
	minBackoff = 5 * time.Second
	maxBackoff = 2 * time.Minute
	// shortBackoff is the backoff of necessary dials.
	shortBackoff = time.Second
)

// A backoff holds the recent failures of the dials to one node.
type backoff struct {
	id        idspace.ID
	failures  int // consecutive
	failedAt  mono.Time
	timedOut  bool      // the last failure was a timeout
	restUntil mono.Time // see Scheduler.Rest
}

// holds reports whether a dial of priority p is refused. b may be nil.
func (b *backoff) holds(now mono.Time, p env.Priority) bool {
	switch {
	case b == nil || b.failures == 0:
		return false
	case p == env.Awaited && b.timedOut: // Timeouts limit their own rate.
		return false
	case p > env.Optional:
		return now.Sub(b.failedAt) < shortBackoff
	}
	return now.Sub(b.failedAt) < min(minBackoff<<min(b.failures-1, 8), maxBackoff)
}

// backoffs lists the nodes whose dials have failed recently, oldest first.
type backoffs []*backoff

func (t backoffs) find(id idspace.ID) *backoff {
	for _, b := range t {
		if b.id == id {
			return b
		}
	}
	return nil
}

func (t backoffs) clear(id idspace.ID) {
	if b := t.find(id); b != nil {
		b.failures = 0
	}
}

func (t *backoffs) add(id idspace.ID) *backoff {
	b := t.find(id)
	if b == nil {
		b = &backoff{id: id}
		*t = append((*t)[max(0, len(*t)-MaxBackoffs+1):], b)
	}
	return b
}

func (t *backoffs) fail(now mono.Time, id idspace.ID, r Result) {
	b := t.add(id)
	b.failures++
	b.failedAt, b.timedOut = now, r == TimedOut
}

func (t *backoffs) expire(now mono.Time) {
	*t = slices.DeleteFunc(*t, func(b *backoff) bool { return now.Sub(b.failedAt) > 2*maxBackoff && now >= b.restUntil })
}
