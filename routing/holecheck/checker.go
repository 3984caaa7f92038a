package holecheck

import (
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Checker verifies that empty slots of the neighbor map (holes) are really empty, by querying other
// nodes (witnesses). It also acts as a witness for other nodes. It is not safe for concurrent use.
type Checker struct {
	tables  *surrogate.Tables
	record  func(idspace.ID) *wire.SignedRecord
	reaches func(idspace.ID) idspace.ID
	rtt     func(idspace.ID) (time.Duration, bool)
	checks  []*check // at most one per hole, oldest first
	holes   []surrogate.Hole
}

// check is the verification that one slot of the neighbor map is really empty. After it finishes,
// it holds the cached result.
type check struct {
	hole      surrogate.Hole
	state     state
	until     mono.Time     // expiry of the result
	call      uint64        // call ID of the query to the latest witness
	witnesses []idspace.ID  // witnesses queried so far, in order
	pending   []idspace.ID  // nodes listed by the witness whose probes are pending
	live      []idspace.ID  // nodes listed by the witness that turned out to be alive
	via       idspace.ID    // neighbor that can reach an unreachable node in the hole; zero if none
	hasJoin   bool          // a request has waited that excludes the node whose ID is its key
	emptyTTL  time.Duration // TTL of the last "empty" result
}

// state is the progress or the result of a check. querying and probing mean that the check is in
// progress. All other values are results, which stay valid until check.until.
type state uint8

const (
	querying      state = iota // waiting for a witness's reply
	probing                    // probing the nodes that the witness reported
	empty                      // the hole contains no node
	indeterminate              // no witness gave a usable reply
	occupied                   // the hole contains a live node that could not be added to the map
	relayed                    // the hole contains a live node that is reachable only through a relay
)

var _ routing.Guard = (*Checker)(nil)

// New returns a Checker for the given tables.
//
// The function record must return a node's signed record, or nil if the node is unknown. The
// function reaches is called for nodes that this node cannot reach directly (tables.Away). It must
// return a neighbor that can reach the node, or the zero ID. rtt returns a neighbor's RTT.
func New(tables *surrogate.Tables, record func(idspace.ID) *wire.SignedRecord, reaches func(idspace.ID) idspace.ID, rtt func(idspace.ID) (time.Duration, bool)) *Checker {
	return &Checker{tables: tables, record: record, reaches: reaches, rtt: rtt}
}

// Judge implements routing.Guard. The router calls it before answering as the root of key, to learn
// whether the empty slots (holes) that routing skipped are really empty. Judge returns the least
// favorable status among these holes, and starts a check for each hole without a valid result. If a
// hole contains a node that this node cannot reach, by is a neighbor that can relay to that node.
func (a *Checker) Judge(e env.Env, key idspace.ID, excluded []idspace.ID) (worst routing.Holes, by idspace.ID) {
	a.holes = a.tables.Holes(a.holes[:0], key, excluded)
	for _, h := range a.holes {
		found := a.status(e, h)
		if found == routing.HolesAsked && slices.Contains(excluded, key) {
			q := a.find(h)
			q.hasJoin = true
			if q.probesOnly(key) {
				continue
			}
		}
		if found == routing.HolesRelayed || found == routing.HolesUnknown {
			q := a.find(h)
			if q.hasOnly(excluded) {
				continue
			}
			if q != nil && by.IsZero() { // use the first hole's relay: that hole is closest to the key
				by = q.via
			}
		}
		worst = max(worst, found)
	}
	return worst, by
}

// status returns the status of hole h, and starts a check if there is no valid result.
func (a *Checker) status(e env.Env, h surrogate.Hole) routing.Holes {
	q := a.find(h)
	if q == nil {
		if len(a.checks) >= maxChecks && !a.evictOldest() {
			return routing.HolesUnknown
		}
		q = &check{hole: h, state: indeterminate}
		a.checks = append(a.checks, q)
	}
	if q.state >= empty && !e.Now().Before(q.until) {
		q.witnesses, q.live, q.via, q.hasJoin = nil, nil, idspace.ID{}, false
		a.query(e, q)
	}
	switch q.state {
	case querying, probing:
		return routing.HolesAsked
	case empty:
		return routing.HolesEmpty
	case relayed:
		return routing.HolesRelayed
	}
	return routing.HolesUnknown
}

// hasOnly reports whether the check found only nodes that a request excludes from routing, so that
// the hole is empty as far as that request is concerned. It returns false if the witness listed the
// maximum number of nodes, because the hole may then contain more.
func (q *check) hasOnly(excluded []idspace.ID) bool {
	other := func(id idspace.ID) bool { return !slices.Contains(excluded, id) }
	return q != nil && q.state >= occupied && len(q.live) < wire.MaxNamed && !slices.ContainsFunc(q.live, other)
}

// probesOnly reports whether the witness knows no node but id that may be alive. For a request that
// excludes id, that is as good as an empty reply.
func (q *check) probesOnly(id idspace.ID) bool {
	return q.state == probing && len(q.live) == 0 && slices.Equal(q.pending, []idspace.ID{id})
}

// awaits reports whether the check waits for the reply of the given witness.
func (q *check) awaits(witness idspace.ID) bool {
	return q.state == querying && q.witnesses[len(q.witnesses)-1] == witness
}

// find returns the check for hole h, or nil if there is none.
func (a *Checker) find(h surrogate.Hole) *check {
	for _, q := range a.checks {
		if q.hole == h {
			return q
		}
	}
	return nil
}

// evictOldest removes the oldest finished check, and reports whether there was one.
func (a *Checker) evictOldest() bool {
	at := slices.IndexFunc(a.checks, func(q *check) bool { return q.state >= empty })
	if at >= 0 {
		a.checks = slices.Delete(a.checks, at, at+1)
	}
	return at >= 0
}

const (
	timerCheck uint8 = iota // timeout of the check whose call ID is TimerKey.N
	never            = mono.Time(math.MaxInt64)
)

// nextWitness chooses the next node to ask whether q's hole is empty, skipping nodes that were
// already asked. Normally it is the known node closest to the hole. If the hole is known to contain
// a node that this node cannot reach, a neighbor that can reach that node is preferred, because
// other witnesses may be unable to reach it too.
func (a *Checker) nextWitness(q *check, lo, hi idspace.ID) (idspace.ID, bool) {
	for _, id := range a.tables.Away {
		if by := a.reaches(id); a.tables.Inside(q.hole, id) && !by.IsZero() && !slices.Contains(q.witnesses, by) {
			return by, true
		}
	}
	return a.tables.Nearest(lo, hi, q.witnesses)
}

// query asks the next witness whether q's hole is empty. If no witness is left, it finishes the
// check.
func (a *Checker) query(e env.Env, q *check) {
	lo, hi := a.tables.Arc(q.hole)
	to, ok := a.nextWitness(q, lo, hi)
	switch {
	case len(q.witnesses) == Witnesses, !ok && len(q.witnesses) > 0:
		a.finish(e, q, indeterminate)
	case !ok: // this node knows no other node, so the hole counts as empty
		a.finish(e, q, empty)
	default:
		q.state, q.until, q.call = querying, never, e.Rand().Uint64()
		q.witnesses = append(q.witnesses, to)
		e.Send(to, &wire.Witness{
			Call: q.call, Hole: lo[:], Digits: uint32(q.hole.Level + 1), HopsLeft: wire.MaxWitnesses - 1,
			Path: a.tables.Self[:],
		})
		rtt, _ := a.rtt(to)
		e.SetTimer(q.timer(), max(WitnessTimeout, 2*rtt))
	}
}

func (q *check) timer() env.TimerKey {
	return env.TimerKey{Machine: env.Witness, What: timerCheck, N: q.call}
}

// finish caches s as the result of check q. It posts Witnessed, which makes the router retry the
// requests that were waiting for the result.
func (a *Checker) finish(e env.Env, q *check, s state) {
	e.StopTimer(q.timer())
	q.state, q.pending = s, nil
	ttl := RetryInterval
	switch s {
	case empty:
		q.emptyTTL = min(max(2*q.emptyTTL, MinEmptyTTL), MaxEmptyTTL)
		ttl = q.emptyTTL
	case relayed:
		ttl = relayedTTL
	}
	q.until = e.Now().Add(ttl)
	e.Post(&env.Witnessed{})
}

// OnTimer handles the timeout of a check. If the witness has not replied, the next witness is
// queried. If the nodes that the witness listed are still being probed, the result is
// indeterminate.
func (a *Checker) OnTimer(e env.Env, k env.TimerKey) {
	for _, q := range a.checks {
		switch {
		case q.call != k.N:
		case q.state == querying:
			a.query(e, q)
		case q.state == probing:
			a.finish(e, q, indeterminate)
		}
	}
}

// OnChanged is called when nodes have entered or left the routing tables. It discards or shortens
// the cached results at those nodes' levels of the neighbor map. If a check is waiting for a
// witness that was removed, the next witness is queried.
func (a *Checker) OnChanged(e env.Env, c *env.Changed) {
	for _, id := range c.Added {
		a.invalidate(e, id)
	}
	for _, id := range c.Removed {
		a.invalidate(e, id)
		for _, q := range a.checks {
			switch {
			case q.awaits(id):
				e.StopTimer(q.timer())
				a.query(e, q)
			case q.state == relayed && q.via == id:
				q.until = e.Now()
			}
		}
	}
}

// invalidate discards the check for the slot of node id, which has joined or left. The change makes
// the other "empty" results at the same level less trustworthy. They now expire within
// MinEmptyTTL, and their TTL is reset to that initial value.
func (a *Checker) invalidate(e env.Env, id idspace.ID) {
	level := a.tables.Space.CommonPrefix(a.tables.Self, id)
	a.checks = slices.DeleteFunc(a.checks, func(q *check) bool {
		if q.hole.Level != level {
			return false
		}
		if q.state == empty {
			q.emptyTTL, q.until = 0, min(q.until, e.Now().Add(MinEmptyTTL))
		}
		if !a.tables.Inside(q.hole, id) {
			return false
		}
		e.StopTimer(q.timer())
		e.Post(&env.Witnessed{})
		return true
	})
}

// OnOutOfReach is called when a live node turns out to be unreachable from this node. It discards
// the cached result for that node's slot, which may have been found empty before the node joined.
func (a *Checker) OnOutOfReach(e env.Env, x *env.OutOfReach) { a.invalidate(e, x.Peer) }

// OnStrangers is called when another overlay has been discovered. It discards all "empty" results,
// because that overlay may have nodes for those slots.
func (a *Checker) OnStrangers() {
	a.checks = slices.DeleteFunc(a.checks, func(q *check) bool { return q.state == empty })
}
