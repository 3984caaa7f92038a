package locate

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/routing"
)

// OnHop answers a search if this node has pointers to the object, or is the root (JSAC Fig. 3).
func (l *Locator) OnHop(e env.Env, r *wire.Routed, at routing.At) routing.Verdict {
	m, err := wire.Unpack(r.Body, new(wire.Locate))
	if err != nil {
		e.Emit(&env.Dropped{Why: "locate: bad request", Peer: at.From})
		l.Router.Answer(e, r, nil, wire.Refusal_REFUSAL_INVALID)
		return routing.Consumed
	}
	if m.Fresh && !at.Root {
		return routing.Continue
	}
	key := pointers.Key{GUID: wire.ID(m.Guid), App: m.App}
	l.Placement.Sought(e, key)
	live := l.nearest(e, key, askerOf(r, m), int(min(max(m.Limit, 1), wire.MaxFound)))
	if at.Note != nil {
		at.Note.Pointers = uint32(len(live))
	}
	_, own := l.calls[env.Call(r.Call)] // this node has looked at its own pointers already
	if m.Here && at.From != l.cfg.Self {
		unsure := len(live) == 0 && l.unsure(e, r.Key)
		if m.Nearest > 0 {
			live = l.withGone(e, key, live)
		}
		reply := replyOf(live, m, e.Now())
		l.addNearest(r, m, reply, unsure)
		l.Router.Answer(e, r, wire.Pack(reply.Brief()), wire.Refusal_REFUSAL_NONE)
		return routing.Consumed
	}
	if !at.Root && (allDoubted(live) || own && at.From == l.cfg.Self) {
		return routing.Continue
	}
	if len(live) == 0 && l.unsure(e, r.Key) {
		l.Router.Answer(e, r, nil, wire.Refusal_REFUSAL_UNSURE)
		return routing.Consumed
	}
	if at.Note != nil && len(live) > 0 {
		at.Note.Rule = wire.Rule_RULE_POINTER
	}
	l.answerFrom(e, r, m, live)
	return routing.Consumed
}

// askerOf returns what a request says of its asker.
func askerOf(r *wire.Routed, m *wire.Locate) asker {
	return asker{
		coord: wire.CoordIn(m.Coord), spent: time.Duration(min(r.SpentUs, maxSpent)) * time.Microsecond,
		zone: zone{m.Zone, m.Local},
	}
}

// answerFrom answers a search from the pointers stored here.
func (l *Locator) answerFrom(e env.Env, r *wire.Routed, m *wire.Locate, live []offer) {
	key := pointers.Key{GUID: wire.ID(m.Guid), App: m.App}
	if m.Fresh {
		live = l.withGone(e, key, live)
	}
	l.named(e, live)
	reply := replyOf(live, m, e.Now())
	l.addSilent(e, key, m, reply)
	l.Router.Answer(e, r, wire.Pack(reply.Brief()), wire.Refusal_REFUSAL_NONE)
}

// addNearest names the nodes nearest to the key, for a walk.
func (l *Locator) addNearest(r *wire.Routed, m *wire.Locate, reply *wire.LocateReply, unsure bool) {
	if m.Nearest == 0 {
		return
	}
	reply.Unsure = unsure
	for _, id := range l.Directory.Nearest(wire.ID(r.Key), int(min(m.Nearest, wire.MaxNearest))) {
		reply.Nearest = append(reply.Nearest, l.Directory.Record(id))
	}
}

// addSilent adds to an answer without servers which one had the object last, if it has gone silent.
// Its zone is no longer known, so it is not named to those who want servers of one zone.
func (l *Locator) addSilent(e env.Env, key pointers.Key, m *wire.Locate, reply *wire.LocateReply) {
	if len(reply.Replicas) > 0 || m.Local {
		return
	}
	if last := l.silentHere(e, key); !last.Server.IsZero() {
		reply.Silent, reply.SilentS = last.Server[:], uint32(last.For/time.Second)
	}
}

// silentHere returns the silent server that had an object last, as far as this node knows.
func (l *Locator) silentHere(e env.Env, key pointers.Key) env.Silent {
	last, ok := l.Store.LastServer(key, e.Now())
	if !ok || l.heardSince(last.Server, last.Since) {
		return env.Silent{}
	}
	return env.Silent{Server: last.Server, For: e.Now().Sub(last.Since)}
}

// heardSince reports whether a server is a neighbor that has answered after the given time.
func (l *Locator) heardSince(server idspace.ID, since mono.Time) bool {
	at, ok := l.Links.Heard(server)
	return ok && at > since
}

// allDoubted reports whether there is no pointer to a server that counts as alive. Then the search
// goes on: the next nodes may know one.
func allDoubted(live []offer) bool { return len(live) == 0 || live[0].Server.SaidDead() }

// named has the server probed that the asker is likely to choose.
func (l *Locator) named(e env.Env, live []offer) {
	if len(live) > 0 && live[0].State == pointers.Live {
		l.Placement.Asked(e, live[0].Server)
	}
}

// withGone adds the tombstones that are stored here, as far as there is room. They outweigh
// pointers that other nodes still have.
func (l *Locator) withGone(e env.Env, key pointers.Key, live []offer) []offer {
	for _, p := range l.Store.Tombstones(key, e.Now(), wire.MaxFound-len(live)) {
		live = append(live, offer{Pointer: p})
	}
	return live
}

// replyOf lists servers for an asker. One that is about to send a message also gets their doors.
func replyOf(live []offer, m *wire.Locate, now mono.Time) *wire.LocateReply {
	reply := new(wire.LocateReply)
	for i := range live {
		f := live[i].found(now)
		if m.Cached {
			f.Doors = live[i].Server.Doors
		}
		reply.Replicas = append(reply.Replicas, f)
	}
	return reply
}

// found encodes an offer.
func (o *offer) found(now mono.Time) *wire.FoundReplica {
	proof, under := o.Proof()
	return &wire.FoundReplica{
		Pointer: o.Record(), Proof: proof, Under: uint32(under), Server: o.Server.Record, Coord: o.coord.Packed(), RttUs: uint64(o.far.Microseconds()),
		Doubted: o.Server.SaidDead(), LeftS: uint32(max(0, o.Deadline().Sub(now)) / time.Second),
	}
}

// maxSpent bounds the times that requests and answers may claim, in microseconds.
const maxSpent = uint64(time.Hour / time.Microsecond)
