package locate

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/absence"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// unpackRequest decodes the body of the lookup request r. It refuses a malformed one.
func (l *Locator) unpackRequest(e env.Env, r *wire.Routed, from idspace.ID) (m *wire.Locate, ok bool) {
	m, err := wire.Unpack(r.Body, new(wire.Locate))
	if err != nil {
		e.Emit(&env.Dropped{Why: "locate: bad request", Peer: from})
		l.Router.Answer(e, r, nil, wire.Refusal_REFUSAL_INVALID)
		return nil, false
	}
	return m, true
}

// isOwnQuery reports whether r, whose previous hop is from, is a query that this node is sending.
func (l *Locator) isOwnQuery(r *wire.Routed, from idspace.ID) bool {
	if from != l.cfg.Self {
		return false
	}
	_, routed := l.queries[env.Call(r.Call)]
	_, iterative := l.iterativeQueries[env.Call(r.Call)]
	return routed || iterative
}

// requesterOf extracts the requester's position and zone from a lookup request.
func requesterOf(r *wire.Routed, m *wire.Locate) requester {
	return requester{
		coord: wire.CoordIn(m.Coord), spent: time.Duration(min(r.SpentUs, maxSpent)) * time.Microsecond,
		zone: zone{m.Zone, m.Local}, wantsVariety: m.All && !m.Fresh,
	}
}

// replyFromStore replies to a lookup request with the given local pointers.
func (l *Locator) replyFromStore(e env.Env, r *wire.Routed, m *wire.Locate, live []offer, isRoot bool) {
	key := pointers.Key{GUID: wire.ID(m.Guid), App: m.App}
	l.notifyAsked(e, live)
	listed := live
	switch {
	case m.Fresh && len(m.After) > 0:
		listed = l.page(e, key, requesterOf(r, m), wire.ID(m.After))
	case m.Fresh:
		listed = l.withTombstones(e, key, live)
	}
	reply := newReply(listed, env.Call(r.Call), m, e.Now())
	if m.Fresh {
		l.addDoubt(e, reply)
	}
	if m.All && isRoot {
		reply.Root, reply.Overflow = true, l.Store.Overflowed(key, e.Now())
	}
	if len(live) == 0 {
		l.addUnresponsive(e, key, m, reply)
	}
	l.Router.Answer(e, r, wire.Pack(reply.Brief()), wire.Refusal_REFUSAL_NONE)
}

// replyToDirectQuery replies to a request that is meant for this node and not for the root: a query
// to a holder or a near node, or a step of an iterative lookup.
func (l *Locator) replyToDirectQuery(e env.Env, r *wire.Routed, m *wire.Locate, live []offer) {
	key := pointers.Key{GUID: wire.ID(m.Guid), App: m.App}
	empty := len(live) == 0
	if m.Nearest > 0 {
		live = l.withTombstones(e, key, live)
	} else {
		l.notifyAsked(e, live)
	}
	reply := newReply(live, env.Call(r.Call), m, e.Now())
	switch at := wire.ID(r.Key); {
	case m.Salts != 0 && empty && l.View.IsOutside():
		l.Router.Answer(e, r, nil, wire.Refusal_REFUSAL_NOT_JOINED)
		return
	case m.Salts != 0:
		if !l.witness.testify(e, r, m, reply, empty) {
			return
		}
	case m.Nearest > 0:
		reply.Unsure = empty && l.rootDoubt(e, key, at) != absence.None
		reply.Nearest = l.witness.referrals(env.Call(r.Call), at, m, nil)
	case empty && !l.View.IsChanging(e.Now()):
		reply.Holder = slices.Contains(l.View.Holders(at), l.cfg.Self) && l.rootDoubt(e, key, at) == absence.None
	}
	l.Router.Answer(e, r, wire.Pack(reply.Brief()), wire.Refusal_REFUSAL_NONE)
}

// addUnresponsive tells the requester, in a reply without replicas, that the object's last server
// has stopped responding, if that is the case. It adds nothing if the request is restricted to a
// zone, because the server's zone is no longer known.
func (l *Locator) addUnresponsive(e env.Env, key pointers.Key, m *wire.Locate, reply *wire.LocateReply) {
	if len(reply.Replicas) > 0 || m.Local {
		return
	}
	if last := l.lastUnresponsive(e, key); !last.Server.IsZero() {
		reply.Silent, reply.SilentS = last.Server[:], uint32(last.For/time.Second)
	}
}

// lastUnresponsive returns the object's last server according to the local store, if that server is
// still unresponsive. Otherwise it returns the zero value.
func (l *Locator) lastUnresponsive(e env.Env, key pointers.Key) env.Silent {
	last, ok := l.Store.LastServer(key, e.Now())
	if !ok || l.heardSince(last.Server, last.Since) {
		return env.Silent{}
	}
	return env.Silent{Server: last.Server, For: e.Now().Sub(last.Since)}
}

// heardSince reports whether server is a neighbor from which this node has received a message after
// since.
func (l *Locator) heardSince(server idspace.ID, since mono.Time) bool {
	at, ok := l.Links.Heard(server)
	return ok && at > since
}

// noLiveServer reports whether live is empty or lists only servers that a neighbor has reported
// dead. Such servers sort last, so checking the first entry is enough. A request is forwarded in
// this case, because later hops may know a live server.
func noLiveServer(live []offer) bool { return len(live) == 0 || live[0].Server.ReportedDead() }

// notifyAsked asks package placement to check that the best-ranked server is alive, because the
// requester is likely to choose that server.
func (l *Locator) notifyAsked(e env.Env, live []offer) {
	if len(live) > 0 && live[0].State == pointers.Live {
		l.Placement.Asked(e, live[0].Server)
	}
}

// withTombstones appends the local tombstones for key to live, up to wire.MaxFound entries in
// total. They let the requester discard stale pointers from other nodes.
func (l *Locator) withTombstones(e env.Env, key pointers.Key, live []offer) []offer {
	for _, p := range l.Store.Tombstones(key, e.Now(), wire.MaxFound-len(live)) {
		live = append(live, offer{Pointer: p})
	}
	return live
}

// newReply builds a lookup reply from the pointers in live. If the requester is about to send a
// message (m.Cached), the reply also includes each server's relays: close neighbors of the server
// that can relay messages to it.
func newReply(live []offer, call env.Call, m *wire.Locate, now mono.Time) *wire.LocateReply {
	reply := new(wire.LocateReply)
	known := wire.Prints(m.Known)
	for i := range live {
		if c := live[i].confirmation(call, known, now); c != nil {
			reply.Confirmed = append(reply.Confirmed, c)
			continue
		}
		f := live[i].toWire(now)
		if m.Cached {
			f.Doors = live[i].Server.Relays
		}
		reply.Replicas = append(reply.Replicas, f)
	}
	return reply
}

// toWire converts o to its form in a lookup reply.
func (o *offer) toWire(now mono.Time) *wire.FoundReplica {
	f := o.summary(now)
	proof, under := o.Proof()
	f.Proof, f.Under = proof, uint32(under)
	return f
}

// summary is like toWire, but omits the membership proof.
func (o *offer) summary(now mono.Time) *wire.FoundReplica {
	return &wire.FoundReplica{
		Pointer: o.Record(), Server: o.Server.Record, Coord: o.coord.Packed(), RttUs: uint64(o.rtt.Microseconds()),
		Doubted: o.Server.ReportedDead(), LeftS: uint32(max(0, o.Deadline().Sub(now)) / time.Second),
	}
}

// maxSpent caps the latencies that peers can claim in requests and replies, in microseconds.
const maxSpent = uint64(time.Hour / time.Microsecond)
