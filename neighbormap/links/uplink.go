package links

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// uplink estimates how long this node's outgoing messages wait in a queue before they are sent. If
// a response takes longer than its link's minimum RTT, a message was queued at one end or the
// other. Recent responses mostly come from different neighbors. So if even the fastest of them were
// delayed, the queue must be at this node.
type uplink struct {
	waits [uplinkWaits]wait // ring buffer of the latest samples
	next  int

	mean, spread time.Duration // smoothed mean and deviation of all samples
}

// wait is one queueing delay sample: the amount by which an RTT exceeded its link's minimum RTT.
type wait struct {
	delay time.Duration
	at    mono.Time // time of the sample; 0 if the entry is unused
}

const (
	// uplinkWaits is the number of samples that the delay is estimated from.
	uplinkWaits = 8
	// maxWaitAge is the maximum age of a usable sample.
	maxWaitAge = 2 * time.Second
)

func (u *uplink) add(delay time.Duration, now mono.Time) {
	u.waits[u.next] = wait{delay, now}
	u.next = (u.next + 1) % uplinkWaits
	u.spread += (max(u.mean-delay, delay-u.mean) - u.spread) / 16
	u.mean += (delay - u.mean) / 16
}

// upperBound returns a queueing delay that few responses exceed: the mean plus four deviations.
func (u *uplink) upperBound() time.Duration { return u.mean + 4*u.spread }

// delay estimates the current queueing delay as the second smallest recent sample. It returns 0 if
// there are too few recent samples. The smallest sample is ignored because one link's minimum RTT
// may be inaccurate.
func (u *uplink) delay(now mono.Time) time.Duration {
	var delays [uplinkWaits]time.Duration
	for i, w := range u.waits {
		if w.at == 0 || now.Sub(w.at) > maxWaitAge {
			return 0
		}
		delays[i] = w.delay
	}
	slices.Sort(delays[:])
	return delays[1]
}

// UplinkDelay estimates how long a message sent now would be queued before it leaves this node.
func (t *Table) UplinkDelay(now mono.Time) time.Duration { return t.uplink.delay(now) }

// MeanQueueDelay returns the mean time that recent responses have spent in queues, at either end.
func (t *Table) MeanQueueDelay() time.Duration { return t.uplink.mean }
