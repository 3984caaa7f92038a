package links

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// uplink estimates how long this node's messages wait before they leave. An answer that takes
// longer than the shortest round trip of its link has waited on one side or the other. If even the
// quickest of the latest answers, which mostly come from different neighbors, have waited, the
// queue is here.
type uplink struct {
	waits [uplinkWaits]wait // the latest, as a ring buffer
	next  int

	mean, spread time.Duration // of all waits, smoothed
}

// wait is how much longer an answer took than the shortest round trip of its link.
type wait struct {
	long time.Duration
	at   mono.Time // 0: none
}

const (
	// uplinkWaits is how many answers the delay is estimated from.
	uplinkWaits = 8
	// maxWaitAge is how old they may be.
	maxWaitAge = 2 * time.Second
)

func (u *uplink) add(long time.Duration, now mono.Time) {
	u.waits[u.next] = wait{long, now}
	u.next = (u.next + 1) % uplinkWaits
	u.spread += (max(u.mean-long, long-u.mean) - u.spread) / 16
	u.mean += (long - u.mean) / 16
}

// longWait is a wait that hardly any answer exceeds.
func (u *uplink) longWait() time.Duration { return u.mean + 4*u.spread }

// delay is the second shortest of the latest waits, since the shortest round trip of one link may
// be wrong. It is 0 while there are too few.
func (u *uplink) delay(now mono.Time) time.Duration {
	var long [uplinkWaits]time.Duration
	for i, w := range u.waits {
		if w.at == 0 || now.Sub(w.at) > maxWaitAge {
			return 0
		}
		long[i] = w.long
	}
	slices.Sort(long[:])
	return long[1]
}

// Answered takes the round trip of an answer from id into account, for its link as Sample does,
// and for the uplink.
func (t *Table) Answered(id idspace.ID, rtt time.Duration, now mono.Time) {
	if l := t.Link(id); l != nil {
		if l.least > 0 {
			t.uplink.add(max(rtt-l.least, 0), now)
		}
		l.sample(rtt)
	}
}

// UplinkDelay estimates how long what is sent now waits before it has left this node.
func (t *Table) UplinkDelay(now mono.Time) time.Duration { return t.uplink.delay(now) }
