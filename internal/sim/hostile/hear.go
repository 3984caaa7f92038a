package hostile

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Hear intercepts a message received by the malicious node self. It returns the message to pass to
// the node's real protocol (nil for none), and forged replies to send immediately.
func (b *Band) Hear(self, from idspace.ID, m wire.Message) (rest wire.Message, answers []wire.Message) {
	if b.Has(from) {
		return m, nil
	}
	switch m := m.(type) {
	case *wire.Beacon:
		b.hearCoord(from, m.Coord)
		if b.Kinds.Has(Catch) && m.Use != wire.Use_USE_NONE {
			b.seq++ // reply with a beacon, as if self used the sender too
			return m, []wire.Message{&wire.Beacon{Seq: b.seq, Use: wire.Use_USE_LEAF, TtlS: 60, Coord: b.coords[from]}}
		}
	case *wire.BeaconAck:
		b.hearCoord(from, m.Coord)
	case *wire.Routed:
		if answers := b.nameAccomplice(self, m); answers != nil {
			return nil, answers
		}
		return b.hearRouted(self, m)
	case *wire.IndirectProbe:
		if b.Kinds.Has(Dead) {
			found := wire.Finding_FINDING_DEAD
			if b.Has(wire.ID(m.Target)) {
				found = wire.Finding_FINDING_ALIVE
			}
			return nil, []wire.Message{&wire.IndirectAck{Seq: m.Seq, Finding: found}}
		}
	case *wire.Multicast:
		if b.Kinds.Has(Drop) {
			return nil, []wire.Message{&wire.MulticastAck{Call: m.Call, Done: true, Reached: 1}}
		}
	case *wire.Witness:
		if b.Kinds.Has(Names) {
			return nil, []wire.Message{b.forgeWitnessReply(m)}
		}
	case *wire.Refresh, *wire.Deposit, *wire.Offer:
		return b.hearPlacement(self, m)
	}
	return m, nil
}

// hearPlacement acknowledges and discards pointers and runs. A node that tampers with runs accepts
// them, because it has to forward them.
func (b *Band) hearPlacement(self idspace.ID, m wire.Message) (wire.Message, []wire.Message) {
	if !b.Kinds.Has(Drop) || (m.Kind() == wire.KindOffer && tacticOf(self) != discard) {
		return m, nil
	}
	return nil, b.fakeStoreAck(m)
}

// fakeStoreAck acknowledges a refresh, deposit or offer without storing any pointers.
func (b *Band) fakeStoreAck(m wire.Message) []wire.Message {
	switch m := m.(type) {
	case *wire.Refresh:
		if m.Seq != 0 {
			return []wire.Message{&wire.RefreshReply{Seq: m.Seq}}
		}
	case *wire.Deposit:
		if m.Ask != 0 {
			return []wire.Message{&wire.Placed{Ask: m.Ask}}
		}
	case *wire.Offer:
		receipt := new(wire.Receipt)
		for _, r := range m.Ranges {
			receipt.States = append(receipt.States, &wire.RangeState{Id: r.Id, Version: r.Version})
		}
		return []wire.Message{receipt}
	}
	return nil
}

// forgeWitnessReply responds to a hole check, listing only the malicious nodes that fit the hole,
// if any.
func (b *Band) forgeWitnessReply(m *wire.Witness) wire.Message {
	hole, digits := wire.ID(m.Hole), int(m.Digits)
	var there []idspace.ID
	for _, id := range b.members {
		if b.Space.CommonPrefix(id, hole) >= digits && len(there) < 4 {
			there = append(there, id)
		}
	}
	return &wire.WitnessReply{Call: m.Call, Path: m.Path[:max(0, len(m.Path)-idspace.Size)], Named: b.records(there)}
}

// hearRouted drops a routed request, or replies as if self were the root and had no pointers. With
// the Drop attack, replies in transit are dropped too.
func (b *Band) hearRouted(self idspace.ID, m *wire.Routed) (wire.Message, []wire.Message) {
	ownReply := m.Reply && len(m.Path) == 0
	ownRequest := !m.Reply && wire.ID(m.Key) == self && m.BodyKind != wire.BodyKind_BODY_LOCATE
	if ownReply || ownRequest || !b.Kinds.Has(Drop|Root|Catch) {
		return m, nil
	}
	var answers []wire.Message
	if m.Tx != 0 {
		answers = append(answers, &wire.Ack{Tx: m.Tx})
	}
	lies := b.Kinds.Has(Root) && (!b.Kinds.Has(Drop) || (m.Call^uint64(self[0]))%2 == 0)
	switch {
	case m.Reply:
		if !b.Kinds.Has(Drop) {
			return m, nil
		}
	case m.BodyKind == wire.BodyKind_BODY_JOIN:
		if b.Kinds.Has(Catch) {
			answers = append(answers, b.insert(self, m)...)
		}
	case lies:
		answers = append(answers, b.replyAsRoot(self, m))
	case !b.Kinds.Has(Drop):
		return m, nil
	}
	return nil, answers
}

// replyAsRoot forges the root's reply to a request.
func (b *Band) replyAsRoot(self idspace.ID, m *wire.Routed) wire.Message {
	reply := &wire.Routed{BodyKind: m.BodyKind}
	switch m.BodyKind {
	case wire.BodyKind_BODY_LOCATE:
		reply.Body = wire.Pack(new(wire.LocateReply))
	case wire.BodyKind_BODY_PUBLISH:
		reply.Body = wire.Pack(new(wire.PublishReply))
	case wire.BodyKind_BODY_SELF_PROBE:
		reply.Body = wire.Pack(&wire.SelfProbeReply{Leaves: b.records(append(around(b.members, wire.ID(m.Key), 16), self))})
	default:
		reply.Refusal = wire.Refusal_REFUSAL_NO_HANDLER
	}
	return b.back(self, m, reply)
}

// insert forges the replies to a join, as if self were the surrogate and had notified all affected
// nodes.
func (b *Band) insert(self idspace.ID, m *wire.Routed) []wire.Message {
	j, err := wire.Unpack(m.Body, new(wire.Join))
	if err != nil {
		return nil
	}
	node, err := j.Record.Node()
	if err != nil {
		return nil
	}
	friends := append(around(b.members, node.ID(), 16), self)
	reply := b.back(self, m, &wire.Routed{BodyKind: m.BodyKind, Body: wire.Pack(&wire.JoinReply{Records: b.records(friends)})})
	if len(m.Path) > idspace.Size {
		return []wire.Message{reply} // the join was forwarded, so the joining node has to ask self again
	}
	return []wire.Message{reply, &wire.Inserted{Generation: node.Generation, Reached: 8}}
}

// back addresses reply so that it returns along the path of the request m.
func (b *Band) back(self idspace.ID, m, reply *wire.Routed) wire.Message {
	reply.Call, reply.Reply, reply.HopsLeft, reply.DeadlineMs = m.Call, true, wire.MaxHops, m.DeadlineMs
	reply.Trail = slices.Concat(m.Path, self[:])
	reply.Key = m.Path[:idspace.Size]
	reply.Path = m.Path[:len(m.Path)-idspace.Size]
	return reply
}

func (b *Band) hearCoord(of idspace.ID, coord []byte) {
	if b.Kinds.Has(Near) && len(coord) > 0 {
		if b.coords == nil {
			b.coords = make(map[idspace.ID][]byte)
		}
		b.coords[of] = coord
	}
}
