package locate

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// OnReply takes an answer: replicas, a vote that there are none, or a refusal.
func (l *Locator) OnReply(e env.Env, r *wire.Routed) {
	q, ok := l.calls[env.Call(r.Call)]
	if !ok || r.Refusal != wire.Refusal_REFUSAL_NONE {
		if ok && r.Refusal == wire.Refusal_REFUSAL_UNSURE && !q.near && q.stop.IsZero() {
			l.onUnsure(e, q, via(r) == nil)
		}
		return // a refusal is no vote: the root is asked again when its timer expires
	}
	m, err := wire.Unpack(r.Body, new(wire.LocateReply))
	if err != nil {
		e.Emit(&env.Dropped{Why: "locate: bad reply"})
		return
	}
	if !q.stop.IsZero() {
		l.onStop(e, q, r, m)
		return
	}
	a := q.ask
	empty, more := l.takeAll(e, q, m, via(r))
	way := env.Way{Hops: r.Notes, Answered: e.Now()}
	if q.near {
		delete(l.calls, env.Call(r.Call))
		a.beside = append(a.beside, way)
	} else {
		at := &a.roots[q.salt]
		l.closeCalls(e, at)
		if more {
			at.itself, at.tries = true, 0
			l.question(e, a, q.salt)
			return
		}
		if trail := wire.IDs(r.Trail); len(trail) > 0 {
			at.by = trail[len(trail)-1]
		}
		at.answered, at.empty, at.way, at.own, at.silent = true, empty, way, via(r) == nil, l.silentIn(e, m)
		at.named = namedIn(m)
	}
	if a.hopeful() && !a.Fresh {
		l.tell(e, a)
		l.firstFound(e, a)
	}
	if !q.near && empty {
		l.onDenial(e, a, q.salt)
	}
	l.settle(e, a)
}

// takeAll takes the replicas of an answer. It is empty if none of them counts; an answer of nothing
// but bad replicas is not. If it names only servers that are left out, there may be more: a node on
// the way need not know all servers, and a root names no more than MaxFound.
func (l *Locator) takeAll(e env.Env, q question, m *wire.LocateReply, via []idspace.ID) (empty, more bool) {
	a := q.ask
	itself := a.Fresh || a.roots[q.salt].itself || !q.stop.IsZero()
	live, leftOut := len(m.Replicas), 0
	for _, f := range m.Replicas {
		switch err := l.take(a, f, via); {
		case errors.Is(err, errLeftOut):
			live--
			leftOut++
		case errors.Is(err, errWithdrawn) && itself:
			live--
		case err != nil:
			e.Emit(&env.Dropped{Why: "locate: bad replica"})
		}
	}
	return live == 0 && leftOut < wire.MaxFound, live == 0 && leftOut > 0 && !itself
}

// namedIn lists the servers in an answer that has no room for more, nil if it has.
func namedIn(m *wire.LocateReply) (named []idspace.ID) {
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

// onUnsure notes that a root cannot tell whether there is such an object.
func (l *Locator) onUnsure(e env.Env, q question, own bool) {
	at := &q.ask.roots[q.salt]
	if at.unsure, at.own = true, own; own {
		at.silent = l.silentHere(e, q.ask.key)
	}
	l.settle(e, q.ask)
}

// silentIn returns the silent server that an answer names, unless this node knows that it lives.
func (l *Locator) silentIn(e env.Env, m *wire.LocateReply) env.Silent {
	if len(m.Silent) == 0 {
		return env.Silent{}
	}
	s := env.Silent{Server: wire.ID(m.Silent), For: time.Duration(m.SilentS) * time.Second}
	if s.Server == l.cfg.Self || l.heardSince(s.Server, e.Now().Add(-s.For)) {
		return env.Silent{}
	}
	return s
}

// hopeful reports whether a server was found that nobody has reported dead.
func (a *ask) hopeful() bool {
	return slices.ContainsFunc(a.found, func(r *replica) bool { return !r.doubted })
}

var (
	errWithdrawn = errors.New("withdrawn")
	errSilent    = errors.New("has not answered")
	errLeftOut   = errors.New("left out by the caller")
)

// via returns the path to the node that has answered, nil if that is this node.
func via(r *wire.Routed) []idspace.ID {
	if way := wire.IDs(r.Trail); len(way) > 1 {
		return way[1:]
	}
	return nil
}

func (l *Locator) closeCalls(e env.Env, at *root) {
	for _, call := range at.calls {
		delete(l.calls, call)
		l.stopTimer(e, timerRetry, call)
	}
	at.calls = nil
}

// take adds a replica to what was found. A server that is known already keeps its first path, and
// gets the shortest estimate and the newest records.
func (l *Locator) take(a *ask, f *wire.FoundReplica, via []idspace.ID) error {
	o, err := l.open(a.key, f)
	if err != nil {
		return err
	}
	if slices.Contains(a.dead, o.server()) {
		return errSilent
	}
	if o.Record.Withdrawn {
		a.withdrawn(o.server(), pointers.SequenceOf(o.Record))
		return errWithdrawn
	}
	if slices.Contains(a.Without, o.server()) {
		return errLeftOut
	}
	match, ok := a.zone().match(o.node.Zone)
	if !ok {
		return fmt.Errorf("in zone %q, not in %q", o.node.Zone, a.Zone)
	}
	l.merge(a, &replica{
		Replica: env.Replica{
			Server: o.server(), Record: f.Server, RTT: trip(f), Left: left(f), Via: via, Coord: wire.CoordIn(f.Coord), Doors: f.Doors,
			Routers: o.node.Routers, Guests: o.node.Guests,
		},
		sequence: pointers.SequenceOf(o.Record),
		node:     o.node,
		match:    match,
		doubted:  f.Doubted,
	})
	return nil
}

func (l *Locator) merge(a *ask, n *replica) {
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
	o.doubted = o.doubted || n.doubted
	if n.node.Newer(o.node) {
		o.Record, o.node, o.Routers, o.Guests = n.Record, n.node, n.Routers, n.Guests
	}
	if n.sequence.Above(o.sequence) {
		o.sequence = n.sequence
	}
}

// OnLost is told that a question could not leave this node. It is asked again when its timer
// expires, unless this node is no member, or its links have no room for any question. The router
// refuses as unsure what this node would answer as root.
func (l *Locator) OnLost(e env.Env, r *wire.Routed, why wire.Refusal) {
	q, ok := l.calls[env.Call(r.Call)]
	switch {
	case !ok || q.near || !q.stop.IsZero() || len(q.ask.found) > 0:
	case why == wire.Refusal_REFUSAL_NOT_JOINED:
		l.end(e, q.ask, env.NotJoined)
	case why == wire.Refusal_REFUSAL_BUSY && !l.Router.HasRoom(e):
		q.ask.roots[q.salt].turned = true
		if !slices.ContainsFunc(q.ask.roots, func(at root) bool { return !at.turned }) {
			l.end(e, q.ask, env.Busy)
		}
	case why == wire.Refusal_REFUSAL_UNSURE:
		at := &q.ask.roots[q.salt]
		at.unsure, at.own = true, true
		l.settle(e, q.ask)
	}
}

// withdrawn notes that a server has taken the object back.
func (a *ask) withdrawn(server idspace.ID, at pointers.Sequence) {
	if a.gone == nil {
		a.gone = make(map[idspace.ID]pointers.Sequence)
	}
	if at.Above(a.gone[server]) {
		a.gone[server] = at
	}
}
