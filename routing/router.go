package routing

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Router is the machine. It is not safe for concurrent use.
type Router struct {
	cfg     Config
	tables  *surrogate.Tables
	links   *links.Table
	upcalls [wire.BodyKind_BODY_SELF_PROBE + 1]Upcall
	guard   Guard // nil: this node answers as root without asking

	unsure  bool // it must not answer as root although it is a member, see Doubt
	joining joining

	lastTx   uint64
	pending  map[uint64]*transit // what waits for an acknowledgement, by transmission
	parked   []*transit          // what waits for a way, oldest first
	knocks   []knocking          // what waits until its server has answered
	waiting  map[idspace.ID]int  // how many of these there are for each neighbor, see mayWait
	unparkAt mono.Time           // when it looks for one again, 0 if nothing is parked
	pace     pace                // of requests that begin here
	budget   budget              // for what is sent again

	calls    *calls                // that ended here
	arrived  *recent[struct{}]     // requests that came from others, see copyKey
	resent   *recent[struct{}]     // calls that were sent more than once from here
	timedOut *recent[transmission] // by transmission
	asking   *wire.HopNote         // the explanation's line while an Upcall is running
}

// The router's timers.
const (
	timerHop    uint8 = iota // the next hop has not acknowledged transmission N in time
	timerPark                // parked envelopes look for a way
	timerPace                // queued requests look for room
	timerPassed              // the next request that was passed on to a member counts as lost
)

// New returns a router over the given tables. cfg must be valid.
func New(cfg Config, tables *surrogate.Tables, table *links.Table) *Router {
	return &Router{
		cfg: cfg, tables: tables, links: table,
		joining: joining{passed: make(map[uint64]mono.Time)},
		pending: make(map[uint64]*transit), waiting: make(map[idspace.ID]int), pace: newPace(),
		calls: newCalls(cfg.Calls), arrived: newRecent[struct{}](cfg.Calls), resent: newRecent[struct{}](cfg.Calls),
		timedOut: newRecent[transmission](cfg.Pending),
	}
}

// Serve sets the machine that serves bodies of kind k. Package node calls it once for each kind.
func (r *Router) Serve(k wire.BodyKind, u Upcall) { r.upcalls[k] = u }

// OnTimer is called when a timer of this machine is due.
func (r *Router) OnTimer(e env.Env, k env.TimerKey) {
	switch k.What {
	case timerHop:
		if t := r.pending[k.N]; t != nil {
			r.onTimeout(e, k.N, t)
		}
	case timerPark:
		r.unpark(e)
	case timerPace:
		r.sendQueued(e)
	case timerPassed:
		r.checkDrained(e)
	}
}

// Doubt stops this node from answering as root although it is a member: it has lost all nodes that
// it knew (docs/protocol/membership.md §5.10), or did not run for a while. Trust lets it answer
// again.
func (r *Router) Doubt() { r.unsure = true }

// Trust is described at Doubt.
func (r *Router) Trust() { r.unsure = false }

// Sure reports whether this node answers as root: it is a member and has no doubt.
func (r *Router) Sure() bool { return r.Active() && !r.unsure }

// Unsure reports whether Doubt holds.
func (r *Router) Unsure() bool { return r.unsure }

// Active reports whether this node is a member.
func (r *Router) Active() bool { return r.tables.Phase.Joined() }

// Pending returns how many envelopes wait for an acknowledgement, a verdict or room.
func (r *Router) Pending() int {
	return len(r.pending) + len(r.parked) + len(r.knocks) + len(r.joining.held) + len(r.pace.queue)
}

// Stretched returns how long to wait instead of d while this node is slow itself.
func (r *Router) Stretched(d time.Duration) time.Duration { return r.links.Stretched(d) }

// Next returns the step that a route to key would take from here.
func (r *Router) Next(key idspace.ID) surrogate.Hop { return r.step(key, surrogate.Skip{}) }

// step returns the step that a route to key takes from here. It knows this node's clients, which
// are in no table.
func (r *Router) step(key idspace.ID, skip surrogate.Skip) surrogate.Hop {
	switch {
	case !r.links.IsClient(key) || slices.Contains(skip.Excluded, key):
		return r.tables.Next(key, skip)
	case r.links.Suspect(key) || slices.Contains(skip.Tried, key):
		return surrogate.Hop{Wait: true}
	}
	return surrogate.Hop{To: key, Rule: wire.Rule_RULE_CLIENT}
}
