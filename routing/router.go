package routing

import (
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Router is the state machine that forwards requests and replies. Its parts hold the envelopes and
// make decisions, which it carries out. No part refers to it. It is not safe for concurrent use.
type Router struct {
	cfg     Config
	tables  *surrogate.Tables
	links   *links.Table
	upcalls upcallTable
	guard   Guard // if nil, this node replies as root without a hole check
	unsure  bool  // the tables may be stale, so do not reply as root; see Doubt

	hops          hopSelector
	joining       joining
	pacer         pacer       // limits the requests that originate here
	outboxes      *outboxSet  // limits the envelopes on each link
	budget        retryBudget // limits retransmissions
	charges       charges     // shared with the parts; see hasQuota
	unacked       unackedSet
	parked        parkedSet
	awaitingProbe []probeWait // envelopes awaiting a liveness probe of their next hop

	calls      *callCache                 // calls served here, with their replies
	arrived    *recentCache[struct{}]     // requests received from other nodes, by dedupKey
	resent     *recentCache[struct{}]     // calls that this node sent more than once
	timedOut   *recentCache[transmission] // transmissions not acknowledged in time, by number
	upcallNote *wire.HopNote              // route trace entry of the request whose upcall is running
}

// The router's timers.
const (
	timerHop     uint8 = iota // the acknowledgement of transmission N has timed out
	timerPark                 // retry the envelopes that had no usable next hop
	timerPace                 // send requests that wait for room in the congestion window
	timerProxied              // the oldest request forwarded to a proxy has timed out
)

// New returns a router over the given tables. cfg must be valid.
func New(cfg Config, tables *surrogate.Tables, table *links.Table) *Router {
	hops := hopSelector{tables: tables, links: table}
	charged := charges{}
	outboxes := &outboxSet{links: table, charges: charged, byPeer: make(map[idspace.ID]*outbox)}
	return &Router{
		cfg: cfg, tables: tables, links: table,

		hops:     hops,
		joining:  joining{hopSelector: hops, cfg: &cfg, proxied: make(map[uint64]mono.Time)},
		pacer:    newPacer(table),
		outboxes: outboxes,
		charges:  charged,
		unacked:  unackedSet{charges: charged, outboxes: outboxes, byTx: map[uint64]*transit{}, messages: map[sentCall]*transit{}},
		parked:   parkedSet{interval: cfg.Park, charges: charged},

		calls:    newCallCache(cfg.Calls),
		arrived:  newRecentCache[struct{}](cfg.Calls),
		resent:   newRecentCache[struct{}](cfg.Calls),
		timedOut: newRecentCache[transmission](cfg.Pending),
	}
}

// Serve registers u as the upcall for bodies of kind k. Package node calls it once for each kind.
func (r *Router) Serve(k wire.BodyKind, u Upcall) { r.upcalls[k] = u }

// OnTimer handles the expiry of one of the router's timers.
func (r *Router) OnTimer(e env.Env, k env.TimerKey) {
	switch k.What {
	case timerHop:
		if t := r.unacked.byTx[k.N]; t != nil {
			r.onTimeout(e, k.N, t)
		}
	case timerPark:
		r.unpark(e)
	case timerPace:
		r.sendQueued(e)
	case timerProxied:
		r.joining.checkDrained(e)
	}
}

// Doubt stops this node from replying as root, although it is a member, until Trust is called. It
// is used when the tables may be stale: the node has lost all its neighbors
// (docs/protocol/membership.md §5.10), or was suspended for a while.
func (r *Router) Doubt() { r.unsure = true }

// Trust undoes Doubt: this node may reply as root again.
func (r *Router) Trust() { r.unsure = false }

// Sure reports whether this node may reply as root: it is a member, and Doubt is not in effect.
func (r *Router) Sure() bool { return r.Active() && !r.unsure }

// Unsure reports whether Doubt is in effect.
func (r *Router) Unsure() bool { return r.unsure }

// Active reports whether this node is a member.
func (r *Router) Active() bool { return r.tables.Phase.Joined() }

// Pending returns the number of envelopes that the router holds: unacknowledged, parked, awaiting a
// probe, held during a join, or queued by the pacer or by flow control.
func (r *Router) Pending() int {
	awaitingHop := len(r.unacked.byTx) + len(r.parked.envelopes) + len(r.awaitingProbe)
	return awaitingHop + len(r.joining.held) + len(r.pacer.queue) + r.outboxes.heldBack
}

// Stretched returns the timeout d, lengthened while this node itself is slow, so that local delays
// are not mistaken for failures of other nodes.
func (r *Router) Stretched(d time.Duration) time.Duration { return r.links.Stretched(d) }

// Next returns the next hop from this node toward key.
func (r *Router) Next(key idspace.ID) surrogate.Hop { return r.hops.step(key, surrogate.Skip{}) }
