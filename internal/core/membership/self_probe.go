package membership

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// A self-probe is a request for a node's own ID. If it comes back to that node, the member that
// routed it belongs to the same overlay. If another node takes itself for the root, it belongs to
// another overlay, or is mistaken.

// askForSelf sends the request through a node that has just answered.
func (p *partitionHealer) askForSelf(e env.Env, via idspace.ID) { p.send(e, via, p.m.tables.Self, nil) }

// askWithoutSelf sends it so that it is routed as if this node did not exist.
func (p *partitionHealer) askWithoutSelf(e env.Env, via idspace.ID) {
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

// probeReturned handles a request that has come back to this node. If the first node sent it
// straight back, that says little: perhaps it only knows this node because this node has just
// dialed it. Then the request goes out again, as if this node did not exist.
func (p *partitionHealer) probeReturned(e env.Env, r *wire.Routed) {
	path := wire.IDs(r.Path)
	switch {
	case p.call == 0 || r.Call != p.call:
	case len(p.unconfirmed) > 0:
		p.call = 0
		p.mergeWith(e, p.unconfirmed, path) // nodes there that look for a neighbor of this one do not know it
	case len(path) == 2 && !p.withoutSelf && !p.viaNeighbor:
		p.askWithoutSelf(e, path[1])
	}
}

// OnHop answers a self-probe at the node that takes itself for the root, unless that is the node
// that asks: then the probe has come back.
func (p *partitionHealer) OnHop(e env.Env, r *wire.Routed, at routing.At) routing.Verdict {
	b, err := wire.Unpack(r.Body, new(wire.SelfProbe))
	if err != nil {
		e.Emit(&env.Dropped{Why: "self-probe: " + err.Error(), Peer: at.From})
		return routing.Continue
	}
	asker, err := p.m.note(e, b.Record)
	switch path := wire.IDs(r.Path); {
	case err != nil || len(path) == 0 || asker != path[0]:
		e.Emit(&env.Dropped{Why: "self-probe: record of another node", Peer: at.From})
		return routing.Continue
	case asker == p.m.tables.Self:
		p.probeReturned(e, r)
		return routing.Consumed
	case !at.Root:
		return routing.Continue
	}
	p.m.router.Answer(e, r, wire.Pack(p.reply(asker)), wire.Refusal_REFUSAL_NONE)
	p.m.known.clearGone(asker, e.Now()) // it asks, so it probably lives
	p.m.consider(e, asker)
	return routing.Consumed
}

// reply is empty if this node points at the asker, for then both are in the same overlay.
func (p *partitionHealer) reply(asker idspace.ID) *wire.SelfProbeReply {
	if p.knows(asker) {
		return new(wire.SelfProbeReply)
	}
	return p.neighborhood(asker)
}

// neighborhood is what the asker needs to become a member here, like a joining node: this node
// and its leaf set, then the first node of each slot, from the longest prefix down.
func (p *partitionHealer) neighborhood(asker idspace.ID) *wire.SelfProbeReply {
	reply := new(wire.SelfProbeReply)
	var all recordBudget
	seen := map[idspace.ID]bool{asker: true}
	lend := func(to *[]*wire.SignedRecord, id idspace.ID) {
		record := p.m.Record(id)
		if record != nil && !seen[id] && all.add(record) {
			seen[id] = true
			*to = append(*to, record)
		}
	}
	lend(&reply.Leaves, p.m.tables.Self)
	for _, id := range p.m.tables.Leaves.All() {
		lend(&reply.Leaves, id)
	}
	for level := p.m.tables.Map.Levels() - 1; level >= 0; level-- {
		for _, n := range p.m.tables.Map.Row(level) {
			if _, primary := p.m.tables.Map.Primary(n.ID); primary {
				lend(&reply.Rows, n.ID)
			}
		}
	}
	return reply
}

// OnReply takes the tables of another root of this node's ID, or of a neighbor's ID. In the same
// overlay that root's neighbors on the ring are mostly this node's neighbors too.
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
	case 2*p.countStrangers(b.Leaves) <= len(b.Leaves):
		p.m.learn(e, records)
	case p.withoutSelf && p.askForNeighbor(e, trail):
		p.unconfirmed = records
	default:
		p.mergeWith(e, records, trail)
	}
}

// mergeWith begins the merge with the overlay whose records these are. The first node on the way
// there, after this one, belongs to it.
func (p *partitionHealer) mergeWith(e env.Env, records []*wire.SignedRecord, way []idspace.ID) {
	p.strangersMet, p.eagerUntil, p.unconfirmed = e.Now(), e.Now().Add(p.cfg.EagerFor), nil
	p.beginMerge(e, records)
	if len(way) > 1 && !p.knows(way[1]) {
		p.tellOfStrangers(e, way[1:2]) // it has a link to this node
	}
	p.m.learn(e, records)
}

// askForNeighbor asks the same node for the place of one of this node's neighbors, if it has any.
// A request that ignores this node may find a slot empty because this node is the only one for
// it, and so reach a root far away on the ring. If the neighbor's root is as strange, it is no
// such mistake. It is none either if the request comes back through this node, which may be known
// there only because it dialed.
func (p *partitionHealer) askForNeighbor(e env.Env, trail []idspace.ID) bool {
	for _, id := range p.m.tables.Leaves.All() {
		if len(trail) > 1 && id != trail[1] && !p.m.tables.Leaves.Suspected(id) {
			p.send(e, trail[1], id, nil)
			return true
		}
	}
	return false
}

// countStrangers counts the records of nodes that are in no table of this node.
func (p *partitionHealer) countStrangers(records []*wire.SignedRecord) (count int) {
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

// OnLost is told of a probe that could not leave this node. The next one follows by the clock.
func (p *partitionHealer) OnLost(env.Env, *wire.Routed, wire.Refusal) {}
