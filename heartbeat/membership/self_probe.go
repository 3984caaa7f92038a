package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/routing"
)

// A self-probe is a request that a node routes to its own ID through another member. If the request
// returns to the sender, both nodes are in the same overlay. If a different node answers as root,
// that node is in another overlay or has incomplete tables.

// probeOwnID routes a self-probe to this node's own ID. The first hop is via, which has just been
// found alive.
func (p *partitionHealer) probeOwnID(e env.Env, via idspace.ID) { p.send(e, via, p.tables.Self, nil) }

// probeExcludingSelf sends a self-probe through via that is routed as if this node did not exist.
func (p *partitionHealer) probeExcludingSelf(e env.Env, via idspace.ID) {
	p.send(e, via, p.tables.Self, p.tables.Self[:])
	p.withoutSelf = true
}

func (p *partitionHealer) send(e env.Env, via, key idspace.ID, excluded []byte) {
	p.call, p.sent, p.viaNeighbor, p.withoutSelf, p.unconfirmed = e.Rand().Uint64(), e.Now(), p.knows(via), false, nil
	p.route(e, p.call, via, key, excluded)
}

// A node probes maxStrangerProbes strangers at once, and then one per strangerInterval, because
// each can make it announce a merge.
const maxStrangerProbes, strangerInterval = 64, time.Second

// probeStranger routes a self-probe through a connected node. No beacon precedes it, so that node
// cannot have added this one to its tables yet, and the first reply is conclusive.
func (p *partitionHealer) probeStranger(e env.Env, id idspace.ID) {
	if p.isActive() && p.strangersPaid.Sub(e.Now()) < maxStrangerProbes*strangerInterval {
		p.strangersPaid = max(p.strangersPaid, e.Now()).Add(strangerInterval)
		call := e.Rand().Uint64()
		p.strangerCalls = append(p.strangerCalls[max(len(p.strangerCalls)+1-maxStrangerProbes, 0):], call)
		p.route(e, call, id, p.tables.Self, nil)
	}
}

func (p *partitionHealer) route(e env.Env, call uint64, via, key idspace.ID, excluded []byte) {
	p.router.RouteVia(e, &wire.Routed{
		Call: call, Key: key[:], BodyKind: wire.BodyKind_BODY_SELF_PROBE,
		Body: wire.Pack(&wire.SelfProbe{Record: p.known.record(p.tables.Self)}), Excluded: excluded,
	}, via)
}

// probeReturned handles a self-probe that has been routed back to this node, which normally means
// that there is no partition. However, a non-neighbor that returns the probe directly may know this
// node only because this node has just dialed it. In that case the self-probe is repeated, routed
// as if this node did not exist.
func (p *partitionHealer) probeReturned(e env.Env, r *wire.Routed) {
	path := wire.IDs(r.Path)
	switch {
	case p.call == 0 || r.Call != p.call:
	case len(p.unconfirmed) > 0:
		p.call = 0
		p.mergeWith(e, p.unconfirmed, path) // confirms the partition; see probeNeighborID
	case len(path) == 2 && !p.withoutSelf && !p.viaNeighbor:
		p.probeExcludingSelf(e, path[1])
	}
}

// OnHop handles a self-probe that is routed through this node. If this node sent the probe, the
// probe has returned. Otherwise this node replies if it is the root of the probe's key.
func (p *partitionHealer) OnHop(e env.Env, r *wire.Routed, at routing.At) routing.Verdict {
	b, err := wire.Unpack(r.Body, new(wire.SelfProbe))
	if err != nil {
		e.Emit(&env.Dropped{Why: "self-probe: " + err.Error(), Peer: at.From})
		return routing.Continue
	}
	requester, err := p.candidates.note(e, b.Record)
	switch path := wire.IDs(r.Path); {
	case err != nil || len(path) == 0 || requester != path[0]:
		e.Emit(&env.Dropped{Why: "self-probe: record of another node", Peer: at.From})
		return routing.Continue
	case requester == p.tables.Self:
		p.probeReturned(e, r)
		return routing.Consumed
	case !at.Root:
		return routing.Continue
	}
	p.router.Answer(e, r, wire.Pack(p.reply(requester)), wire.Refusal_REFUSAL_NONE)
	p.known.clearGone(requester, e.Now()) // the sender of a request is probably alive
	p.candidates.consider(e, requester)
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

// neighborhood returns the node records that a requester from another overlay needs in order to
// merge with this one. They are the records of this node, of its leaf set, and of the primary of
// each slot, deepest level first.
func (p *partitionHealer) neighborhood(requester idspace.ID) *wire.SelfProbeReply {
	reply := new(wire.SelfProbeReply)
	var all recordBudget
	seen := map[idspace.ID]bool{requester: true}
	add := func(to *[]*wire.SignedRecord, id idspace.ID) {
		record := p.known.record(id)
		if record != nil && !seen[id] && all.add(record) {
			seen[id] = true
			*to = append(*to, record)
		}
	}
	add(&reply.Leaves, p.tables.Self)
	for _, id := range p.tables.Leaves.All() {
		add(&reply.Leaves, id)
	}
	for level := p.tables.Map.Levels() - 1; level >= 0; level-- {
		for _, n := range p.tables.Map.Row(level) {
			if _, primary := p.tables.Map.Primary(n.ID); primary {
				add(&reply.Rows, n.ID)
			}
		}
	}
	return reply
}

// OnReply handles the reply to a self-probe. The reply comes from another node that considers
// itself the root of the probe's key, and lists that node's neighbors. If both nodes are in the
// same overlay, they share most ring neighbors. So if most of the listed ring neighbors are missing
// from this node's tables, the other node may be in another overlay.
func (p *partitionHealer) OnReply(e env.Env, r *wire.Routed) {
	isLatest, i := p.call != 0 && r.Call == p.call, slices.Index(p.strangerCalls, r.Call)
	switch {
	case (!isLatest && i < 0) || r.Refusal != wire.Refusal_REFUSAL_NONE || !p.isActive():
		return
	case isLatest:
		p.call = 0
	default:
		p.strangerCalls = slices.Delete(p.strangerCalls, i, i+1)
	}
	b, err := wire.Unpack(r.Body, new(wire.SelfProbeReply))
	if err != nil {
		e.Emit(&env.Dropped{Why: "self-probe reply: " + err.Error()})
		return
	}
	records, trail := slices.Concat(b.Leaves, b.Rows), wire.IDs(r.Trail)
	switch {
	case 2*p.countNonNeighbors(b.Leaves) <= len(b.Leaves):
		p.candidates.learn(e, records)
	case isLatest && p.withoutSelf && p.probeNeighborID(e, trail):
		p.unconfirmed = records
	default:
		p.mergeWith(e, records, trail)
	}
}

// mergeWith starts merging with another overlay, some of whose nodes are given in records. path is
// the route of the self-probe that found the overlay; path[1], the first hop, is one of its nodes.
func (p *partitionHealer) mergeWith(e env.Env, records []*wire.SignedRecord, path []idspace.ID) {
	p.overlayFoundAt, p.eagerUntil, p.unconfirmed = e.Now(), e.Now().Add(eagerProbeWindow), nil
	p.beginMerge(e, records)
	if len(path) > 1 && !p.knows(path[1]) {
		p.announceMerge(e, path[1:2]) // the first hop has a link to this node
	}
	p.candidates.learn(e, records)
}

// probeNeighborID double-checks an apparent partition. It routes a second probe through the same
// first hop, this time to the ID of one of this node's ring neighbors. It returns false if there is
// no suitable neighbor.
//
// The first probe was routed as if this node did not exist. If this node is the only one in some
// slot, such a probe can end at a distant root in the same overlay, which looks like a partition.
// The partition is confirmed if the second probe:
//   - also ends at a root whose neighbors are unknown here, or
//   - is routed back through this node, which the first hop may know only from being dialed by it.
func (p *partitionHealer) probeNeighborID(e env.Env, trail []idspace.ID) bool {
	for _, id := range p.tables.Leaves.All() {
		if len(trail) > 1 && id != trail[1] && !p.tables.Leaves.Suspected(id) {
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
	return id == p.tables.Self || p.tables.Has(id)
}

// OnLost is called when a self-probe could not be sent. It does nothing, because the timer starts
// the next self-probe.
func (p *partitionHealer) OnLost(env.Env, *wire.Routed, wire.Refusal) {}
