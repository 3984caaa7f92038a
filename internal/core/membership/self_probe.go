package membership

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// A self-probe is a request that a node routes to its own ID through another member. If the request
// returns to the sender, both nodes are in the same overlay. If a different node answers as root,
// that node is in another overlay or has incomplete tables.

// probeOwnID sends a self-probe through via, a node that has just responded to a probe.
func (p *partitionHealer) probeOwnID(e env.Env, via idspace.ID) { p.send(e, via, p.m.tables.Self, nil) }

// probeExcludingSelf sends a self-probe through via that is routed as if this node did not exist.
func (p *partitionHealer) probeExcludingSelf(e env.Env, via idspace.ID) {
	p.send(e, via, p.m.tables.Self, p.m.tables.Self[:])
	p.withoutSelf = true
}

func (p *partitionHealer) send(e env.Env, via, key idspace.ID, excluded []byte) {
	p.call, p.sent, p.viaNeighbor, p.withoutSelf, p.unconfirmed = e.Rand().Uint64(), e.Now(), p.knows(via), false, nil
	p.m.router.RouteVia(e, &wire.Routed{
		Call: p.call, Key: key[:], BodyKind: wire.BodyKind_BODY_SELF_PROBE,
		Body: wire.Pack(&wire.SelfProbe{Record: p.m.Record(p.m.tables.Self)}), Excluded: excluded,
	}, via)
}

// probeReturned handles a self-probe that has returned to this node. A direct return from a
// non-neighbor proves little, because that node may know this one only from having just been
// dialed. In that case the self-probe is repeated with this node excluded.
func (p *partitionHealer) probeReturned(e env.Env, r *wire.Routed) {
	path := wire.IDs(r.Path)
	switch {
	case p.call == 0 || r.Call != p.call:
	case len(p.unconfirmed) > 0:
		p.call = 0
		p.mergeWith(e, p.unconfirmed, path) // the other side can reach this node's neighbor only via this node
	case len(path) == 2 && !p.withoutSelf && !p.viaNeighbor:
		p.probeExcludingSelf(e, path[1])
	}
}

// OnHop handles a routed self-probe. The root of the key replies, unless the root is the sender
// itself, in which case the probe has returned.
func (p *partitionHealer) OnHop(e env.Env, r *wire.Routed, at routing.At) routing.Verdict {
	b, err := wire.Unpack(r.Body, new(wire.SelfProbe))
	if err != nil {
		e.Emit(&env.Dropped{Why: "self-probe: " + err.Error(), Peer: at.From})
		return routing.Continue
	}
	requester, err := p.m.note(e, b.Record)
	switch path := wire.IDs(r.Path); {
	case err != nil || len(path) == 0 || requester != path[0]:
		e.Emit(&env.Dropped{Why: "self-probe: record of another node", Peer: at.From})
		return routing.Continue
	case requester == p.m.tables.Self:
		p.probeReturned(e, r)
		return routing.Consumed
	case !at.Root:
		return routing.Continue
	}
	p.m.router.Answer(e, r, wire.Pack(p.reply(requester)), wire.Refusal_REFUSAL_NONE)
	p.m.known.clearGone(requester, e.Now()) // the sender of a request is probably alive
	p.m.consider(e, requester)
	return routing.Consumed
}

// reply builds the reply to a self-probe. The reply is empty if the requester is a neighbor,
// because both nodes are then in the same overlay.
func (p *partitionHealer) reply(requester idspace.ID) *wire.SelfProbeReply {
	if p.knows(requester) {
		return new(wire.SelfProbeReply)
	}
	return p.neighborhood(requester)
}

// neighborhood returns the records that the requester needs to merge into this overlay: this node,
// its leaf set, and the primary of each slot from the deepest level up.
func (p *partitionHealer) neighborhood(requester idspace.ID) *wire.SelfProbeReply {
	reply := new(wire.SelfProbeReply)
	var all recordBudget
	seen := map[idspace.ID]bool{requester: true}
	add := func(to *[]*wire.SignedRecord, id idspace.ID) {
		record := p.m.Record(id)
		if record != nil && !seen[id] && all.add(record) {
			seen[id] = true
			*to = append(*to, record)
		}
	}
	add(&reply.Leaves, p.m.tables.Self)
	for _, id := range p.m.tables.Leaves.All() {
		add(&reply.Leaves, id)
	}
	for level := p.m.tables.Map.Levels() - 1; level >= 0; level-- {
		for _, n := range p.m.tables.Map.Row(level) {
			if _, primary := p.m.tables.Map.Primary(n.ID); primary {
				add(&reply.Rows, n.ID)
			}
		}
	}
	return reply
}

// OnReply handles the reply to a self-probe, which lists the neighbors of the node that answered as
// root. In a single overlay, that root and this node share most ring neighbors. If most of them are
// not in this node's tables, the root may be in another overlay.
func (p *partitionHealer) OnReply(e env.Env, r *wire.Routed) {
	if p.call == 0 || r.Call != p.call || r.Refusal != wire.Refusal_REFUSAL_NONE || p.m.tables.Phase != surrogate.Active {
		return
	}
	p.call = 0
	b, err := wire.Unpack(r.Body, new(wire.SelfProbeReply))
	if err != nil {
		e.Emit(&env.Dropped{Why: "self-probe reply: " + err.Error()})
		return
	}
	records, trail := slices.Concat(b.Leaves, b.Rows), wire.IDs(r.Trail)
	switch {
	case 2*p.countNonNeighbors(b.Leaves) <= len(b.Leaves):
		p.m.learn(e, records)
	case p.withoutSelf && p.probeNeighborID(e, trail):
		p.unconfirmed = records
	default:
		p.mergeWith(e, records, trail)
	}
}

// mergeWith starts merging with the overlay that records describe. path is the route of the
// self-probe; path[1], the first hop, is in that overlay.
func (p *partitionHealer) mergeWith(e env.Env, records []*wire.SignedRecord, path []idspace.ID) {
	p.overlayFoundAt, p.eagerUntil, p.unconfirmed = e.Now(), e.Now().Add(p.cfg.EagerFor), nil
	p.beginMerge(e, records)
	if len(path) > 1 && !p.knows(path[1]) {
		p.announceMerge(e, path[1:2]) // the first hop has a link to this node
	}
	p.m.learn(e, records)
}

// probeNeighborID double-checks an apparent partition by routing a second probe through the same
// first hop, addressed to a ring neighbor's ID. It returns false if there is no suitable neighbor.
//
// The check is needed because a probe that excludes this node may reach a distant root in the same
// overlay, if this node is the only one in some slot. The partition is confirmed if the second
// probe also reaches a root with unknown neighbors. It is also confirmed if the probe returns
// through this node, which the other side may know only because this node dialed it.
func (p *partitionHealer) probeNeighborID(e env.Env, trail []idspace.ID) bool {
	for _, id := range p.m.tables.Leaves.All() {
		if len(trail) > 1 && id != trail[1] && !p.m.tables.Leaves.Suspected(id) {
			p.send(e, trail[1], id, nil)
			return true
		}
	}
	return false
}

// countNonNeighbors returns the number of records whose nodes are not in this node's tables.
func (p *partitionHealer) countNonNeighbors(records []*wire.SignedRecord) (count int) {
	for _, record := range records {
		if node, err := record.Node(); err == nil && !p.knows(node.ID()) {
			count++
		}
	}
	return count
}

func (p *partitionHealer) knows(id idspace.ID) bool {
	return id == p.m.tables.Self || p.m.tables.Leaves.Has(id) || p.m.tables.Map.Has(id)
}

// OnLost is called when a self-probe could not be sent. It does nothing, because the timer starts
// the next self-probe.
func (p *partitionHealer) OnLost(env.Env, *wire.Routed, wire.Refusal) {}
