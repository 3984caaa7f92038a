package locate

import (
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A busy caller must soon learn of a new server, although the servers rarely change. So it polls
// the roots in turn with the servers that it has, which a root only confirms (known.go).

// poll sends the only query of a lookup for env.GoalPoll.
func (ls *lookups) poll(e env.Env, a *lookup) {
	for _, r := range firstN(a.Known, wire.MaxFound) {
		if known, ok := a.restored(r); ok {
			a.previous = append(a.previous, known)
		}
	}
	call, salt := newCall(e), int(a.Turn%uint(len(a.roots)))
	a.near = append(a.near, call)
	ls.queries[call] = query{lookup: a, salt: salt, known: a.previous, near: true}
	m := &wire.Locate{Salt: uint32(salt), Fresh: true, Known: a.previous.pack(call)}
	ls.router.Route(e, ls.router.newQuery(e, &a.LocateRequest, call, ls.cfg.saltedKey(a.GUID, salt), m))
}

// restored returns the result r of an earlier lookup as a replica that has not been measured.
func (a *lookup) restored(r env.Replica) (_ *replica, ok bool) {
	node, err := r.Record.Node()
	if err != nil {
		return nil, false
	}
	r.Measured, r.Suspect = false, false
	match, ok := a.zone().match(node.Zone)
	return &replica{Replica: r, node: node, match: match}, ok
}

// onPollReply ends a poll. m is nil if the root has refused, or its reply is malformed.
func (ls *lookups) onPollReply(e env.Env, a *lookup, r *wire.Routed, m *wire.LocateReply) {
	if m != nil {
		ls.collector.addReplicas(e, a, m, via(r), true)
		a.dropWithdrawn()
	}
	if len(a.found) == 0 {
		ls.end(e, a, env.Unknown)
		return
	}
	ls.end(e, a, env.OK)
}
