package membership

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// positionCheck verifies a new member's position on the ring.
//
// Invariant: a join causes at most 1 + len(positionCheckDelays) lookups.
type positionCheck struct {
	nodeState

	began    mono.Time    // when this node became a member
	repeats  int          // further lookups scheduled since then
	via      []idspace.ID // nodes at which the lookups start
	deferred bool         // a lookup waits for the end of congestion
	found    bool         // a lookup found unknown ring neighbors since the last check
}

// begin starts the first check after a join through the given seeds.
func (c *positionCheck) begin(e env.Env, seeds []idspace.ID) {
	c.began, c.repeats = e.Now(), 0
	c.lookUp(e, seeds)
}

// noteRingNeighbor records that a lookup has returned a node that the leaf set lacks.
func (c *positionCheck) noteRingNeighbor() { c.found = true }

func (c *positionCheck) onTimer(e env.Env) {
	if c.isActive() && c.needsLookup() {
		c.lookUp(e, c.via)
	}
}

// needsLookup reports whether a lookup was deferred, or the last one is worth repeating.
func (c *positionCheck) needsLookup() bool { return c.deferred || (c.found && !c.links.ShortLived()) }

// positionCheckDelays are the delays before the second and third call to lookUp after a
// join. Each of these calls happens only if the previous check found unknown ring neighbors.
var positionCheckDelays = [...]time.Duration{15 * time.Second, time.Minute}

// lookUp verifies that this node knows its true ring neighbors. It looks them up with an
// iterative lookup that starts at the nodes in by. This guards against a malicious seed, which may
// have introduced this node only to other malicious nodes.
func (c *positionCheck) lookUp(e env.Env, by []idspace.ID) {
	if len(by) == 0 {
		return // this node founded the overlay, so there is nothing to verify
	}
	c.deferred = e.Congested() && e.Now().Sub(c.began) < EagerFor
	if c.deferred {
		c.via = by
		e.SetTimer(timerKey(timerPositionCheck), time.Second)
		return
	}
	c.found = false
	e.Post(&env.Settle{By: by})
	if c.repeats < len(positionCheckDelays) {
		e.SetTimer(timerKey(timerPositionCheck), env.Jitter(e, positionCheckDelays[c.repeats]))
		c.repeats, c.via = c.repeats+1, by
	}
}
