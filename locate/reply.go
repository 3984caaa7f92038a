package locate

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/absence"
	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// unpackReply decodes the body of r, the reply to a query that listed known. ok is false if r is a
// refusal or is malformed.
func unpackReply(e env.Env, r *wire.Routed, known knownReplicas) (m *wire.LocateReply, ok bool) {
	if r.Refusal != wire.Refusal_REFUSAL_NONE {
		return nil, false
	}
	m, err := wire.Unpack(r.Body, new(wire.LocateReply))
	if err == nil {
		err = known.restore(m)
	}
	if err != nil {
		e.Emit(&env.Dropped{Why: "locate: bad reply"})
		return nil, false
	}
	return m, true
}

// onOtherReply handles the reply to a query that was meant for one node, and not for a root.
func (l *Locator) onOtherReply(e env.Env, r *wire.Routed) {
	call := env.Call(r.Call)
	if q, ok := l.iterativeQueries[call]; ok {
		q.onReply(e, r)
		return
	}
	q, ok := l.queries[call]
	if !ok {
		return
	}
	switch m, ok := unpackReply(e, r, q.known); {
	case q.probed != nil:
		l.onProbeReply(e, q, r)
	case ok:
		l.onNeighborReply(e, q, r, m)
	case q.holder:
		l.endDeferral(e, q.lookup)
	}
}

// onRefusal handles a refusal or a malformed reply. Neither proves absence, so the root is queried
// again on timeout.
func (l *Locator) onRefusal(e env.Env, q query, r *wire.Routed) {
	if r.Refusal == wire.Refusal_REFUSAL_UNSURE {
		l.onUnsure(e, q, r, doubtIn(r))
	}
	l.endDeferral(e, q.lookup)
}

// recordReply records who has replied for a root and by which path, and what the reply says about
// servers that it does not list.
func (l *Locator) recordReply(e env.Env, q query, r *wire.Routed, m *wire.LocateReply) {
	a, at := q.lookup, &q.lookup.roots[q.salt]
	if trail := wire.IDs(r.Trail); len(trail) > 0 {
		at.by = trail[len(trail)-1]
	}
	at.trace = env.Way{Hops: r.Notes, Answered: e.Now()}
	at.isSelf, at.doubt = via(r) == nil, absence.Doubt(m.Doubt)
	at.unvouched = append(at.unvouched, l.unvouchedIn(m)...)
	at.unresponsive = l.unresponsiveIn(e, m)
	if listed := serversIfFull(m); listed != nil {
		at.listed = append(at.listed, listed...)
	} else {
		at.listed = nil
	}
	if a.Paged {
		at.advanceList(m, a.Fresh || at.rootOnly)
	}
}

// addReplicas adds the replicas of reply m to a lookup. direct tells whether the reply comes from
// the queried node itself rather than from a hop on the way.
//
// empty is true if the reply shows that the responder knows no usable server. It is false if the
// reply has invalid replicas, or is filled to its limit with servers that the caller excludes.
//
// askRoot is true if a hop on the way listed only excluded servers. The root may know others, and
// must be queried.
func (l *Locator) addReplicas(e env.Env, a *lookup, m *wire.LocateReply, via []idspace.ID, direct bool) (empty, askRoot bool) {
	live, excluded := len(m.Replicas), 0
	for _, f := range m.Replicas {
		switch err := l.addReplica(a, f, via); {
		case errors.Is(err, errExcluded):
			live--
			excluded++
		case errors.Is(err, errWithdrawn) && direct:
			live--
		case err != nil:
			e.Emit(&env.Dropped{Why: "locate: bad replica"})
		}
	}
	if live > 0 {
		a.site.noteResponder(via)
	}
	return live == 0 && excluded < wire.MaxFound, live == 0 && excluded > 0 && !direct
}

// serversIfFull returns the servers listed in m if m has the maximum number of replicas, and so may
// have been truncated. Otherwise it returns nil.
func serversIfFull(m *wire.LocateReply) (named []idspace.ID) {
	if len(m.Replicas) < wire.MaxFound {
		return nil
	}
	for _, f := range m.Replicas {
		if rec, err := f.Pointer.Batch(); err == nil {
			named = append(named, wire.ID(rec.Server))
		}
	}
	return named
}

// onUnsure records that a root refused a query because it cannot tell whether the object exists.
func (l *Locator) onUnsure(e env.Env, q query, r *wire.Routed, why absence.Doubt) {
	at := &q.lookup.roots[q.salt]
	at.unsure, at.doubt, at.isSelf = true, why, via(r) == nil
	if q.lookup.Fresh && !q.lookup.Prompt && (why.RootsAreMoving() || l.nodeDoubt(e).RootsAreMoving()) {
		at.tries = 1 // The root responds, and is needed for the quorum, so it is not given up on.
	}
	if at.isSelf {
		at.unresponsive = l.lastUnresponsive(e, q.lookup.key)
	}
	l.evaluate(e, q.lookup)
}

// unresponsiveIn returns the server that reply m reports as unresponsive. It returns the zero value
// if there is none, or if this node has heard from that server more recently than the responder
// has.
func (l *Locator) unresponsiveIn(e env.Env, m *wire.LocateReply) env.Silent {
	if len(m.Silent) == 0 {
		return env.Silent{}
	}
	s := env.Silent{Server: wire.ID(m.Silent), For: time.Duration(m.SilentS) * time.Second}
	if s.Server == l.cfg.Self || l.heardSince(s.Server, e.Now().Add(-s.For)) {
		return env.Silent{}
	}
	return s
}

// hasLiveServer reports whether the lookup has found a server that no node has reported dead.
func (a *lookup) hasLiveServer() bool {
	return slices.ContainsFunc(a.found, func(r *replica) bool { return !r.reportedDead })
}

var (
	errWithdrawn    = errors.New("withdrawn")
	errUnresponsive = errors.New("server failed its probe")
	errExcluded     = errors.New("excluded by the caller")
)

// via returns the path to the node that sent reply r, or nil if this node sent it.
func via(r *wire.Routed) []idspace.ID {
	if way := wire.IDs(r.Trail); len(way) > 1 {
		return way[1:]
	}
	return nil
}

func (l *Locator) closeCalls(e env.Env, at *rootState) {
	for _, call := range at.calls {
		delete(l.queries, call)
		l.stopTimer(e, timerRetry, call)
	}
	at.calls = nil
}

// addReplica validates f and adds it to a lookup's results. If the server was found before, its
// entry keeps the first path and takes the lowest RTT estimate and the newest records.
func (l *Locator) addReplica(a *lookup, f *wire.FoundReplica, via []idspace.ID) error {
	if known := a.foundWith(f); known != nil { // This saves checking the membership proof again.
		again := *known
		again.RTT, again.Left, again.reportedDead = claimedRTT(f), claimedTTL(f), f.Doubted
		l.merge(a, &again)
		return nil
	}
	o, err := l.decode(a.key, f)
	if err != nil {
		return err
	}
	if slices.Contains(a.dead, o.server()) {
		return errUnresponsive
	}
	if o.Record.Withdrawn {
		a.addTombstone(o.server(), pointers.SequenceOf(o.Record))
		return errWithdrawn
	}
	if slices.Contains(a.Without, o.server()) || l.Store.Barred.Has(o.server(), o.node) {
		return errExcluded
	}
	match, ok := a.zone().match(o.node.Zone)
	if !ok {
		return fmt.Errorf("in zone %q, not in %q", o.node.Zone, a.Zone)
	}
	l.merge(a, &replica{
		Replica: env.Replica{
			Server: o.server(), Record: f.Server, RTT: claimedRTT(f), Left: claimedTTL(f), Via: via, Coord: wire.CoordIn(f.Coord), Doors: f.Doors,
			Routers: o.node.Routers, Guests: o.node.Guests,
		},
		pointer:      f.Pointer,
		sequence:     pointers.SequenceOf(o.Record),
		node:         o.node,
		match:        match,
		reportedDead: f.Doubted,
	})
	return nil
}

// foundWith returns the replica that the lookup has found with the same records as f, or nil.
func (a *lookup) foundWith(f *wire.FoundReplica) *replica {
	same := func(x, y *wire.SignedRecord) bool {
		return bytes.Equal(x.GetPayload(), y.GetPayload()) && bytes.Equal(x.GetPublicKey(), y.GetPublicKey())
	}
	for _, r := range a.found {
		if same(r.pointer, f.Pointer) && same(r.Record, f.Server) {
			return r
		}
	}
	return nil
}

func (l *Locator) merge(a *lookup, n *replica) {
	if a.site.view != nil && a.site.view.InSite(n.Server) {
		n.RTT = min(n.RTT, links.SiteRTT)
	}
	i := slices.IndexFunc(a.found, func(o *replica) bool { return o.Server == n.Server })
	if i < 0 {
		a.found = append(a.found, n)
		return
	}
	o := a.found[i]
	if !o.Measured {
		o.RTT = min(o.RTT, n.RTT)
	}
	o.Left = max(o.Left, n.Left)
	o.reportedDead = o.reportedDead || n.reportedDead
	if n.node.Newer(o.node) {
		o.Record, o.node, o.Routers, o.Guests = n.Record, n.node, n.Routers, n.Guests
	}
	if n.sequence.Above(o.sequence) {
		o.sequence = n.sequence
	}
}

// OnLost handles a query that could not be sent. The query is normally retried on timeout. The
// lookup ends instead if this node is not a member, or if congestion has blocked the queries to all
// roots. REFUSAL_UNSURE means that this node is the root but may not reply as root.
func (l *Locator) OnLost(e env.Env, r *wire.Routed, why wire.Refusal) {
	q, ok := l.queries[env.Call(r.Call)]
	if q.probed != nil {
		l.onProbeReply(e, q, r)
	}
	if q.holder {
		l.endDeferral(e, q.lookup)
	}
	if !ok || q.near {
		return
	}
	l.endDeferral(e, q.lookup)
	if q.lookup.phase == finished || len(q.lookup.found) > 0 {
		return
	}
	switch {
	case why == wire.Refusal_REFUSAL_NOT_JOINED:
		l.end(e, q.lookup, env.NotJoined)
	case why == wire.Refusal_REFUSAL_BUSY && !l.Router.HasRoom(e):
		q.lookup.roots[q.salt].congested = true
		if q.lookup.congested() && !q.lookup.site.awaited {
			l.end(e, q.lookup, env.Busy)
		}
	case why == wire.Refusal_REFUSAL_UNSURE:
		at := &q.lookup.roots[q.salt]
		at.unsure, at.isSelf = true, true
		l.evaluate(e, q.lookup)
	}
}

// addTombstone records that server has withdrawn the object at the given sequence.
func (a *lookup) addTombstone(server idspace.ID, at pointers.Sequence) {
	if a.tombstones == nil {
		a.tombstones = make(map[idspace.ID]pointers.Sequence)
	}
	if at.Above(a.tombstones[server]) {
		a.tombstones[server] = at
	}
}

// congested reports whether this node has refused the queries to all roots.
func (a *lookup) congested() bool {
	return !slices.ContainsFunc(a.roots, func(at rootState) bool { return !at.congested })
}
