package locate

import (
	"cmp"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// replyTimeWindow is the number of samples over which reply times are smoothed.
const replyTimeWindow = 16

// replyTimes tracks how long roots take to reply. Several timeouts follow from that.
type replyTimes struct {
	all           time.Duration // smoothed time until a root replies; see limitDeferral
	remote        time.Duration // like all, without this node's own replies; 0 at first
	remoteSamples int           // in remote, up to replyTimeWindow
}

// sample records that a root has just replied to a.
func (t *replyTimes) sample(e env.Env, a *lookup, remote bool) {
	took := min(e.Now().Sub(a.started), retryTimeout/4)
	t.all += (took - t.all) / replyTimeWindow
	if remote {
		usual := cmp.Or(t.remote, took)
		t.remote = usual + (took-usual)/replyTimeWindow
		t.remoteSamples = min(t.remoteSamples+1, replyTimeWindow)
	}
}

// lastRootsDeadline returns the time until which a lookup that has just reached a quorum waits for
// the other roots: twice as long as the quorum has taken, or as other nodes usually take to reply.
func (t *replyTimes) lastRootsDeadline(e env.Env, a *lookup) mono.Time {
	usual := cmp.Or(t.remote, retryTimeout/4)
	return a.started.Add(2 * max(e.Now().Sub(a.started), usual))
}

// routedTimeout returns how long a lookup waits for a witness before it dials it.
func (t *replyTimes) routedTimeout() time.Duration {
	if t.remoteSamples < replyTimeWindow { // The first sample is the winner of a race, and too low.
		return fallbackDelay
	}
	return min(gatherTime+3*t.remote, fallbackDelay)
}
