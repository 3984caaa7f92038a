package hostile

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

const (
	leavesNamed = 16 // malicious nodes listed in a forged leaf set
	perSlot     = 3  // malicious nodes listed per slot in a forged row
)

// Say returns the message that the malicious node self sends in place of m, or nil for none.
func (b *Band) Say(self, to idspace.ID, m wire.Message) wire.Message {
	b.noteAccomplice(m)
	if b.Has(to) {
		return m
	}
	switch m := m.(type) {
	case *wire.Beacon:
		if own := b.coords[to]; own != nil && b.Kinds.Has(Near) {
			m = proto.CloneOf(m)
			m.Coord = own
			return m
		}
	case *wire.Offer, *wire.Receipt, *wire.Slice:
		return b.tamper(tacticOf(self), m)
	case *wire.Routed:
		if b.Kinds.Has(Partial) && m.Reply && m.BodyKind == wire.BodyKind_BODY_LOCATE {
			return b.omitHonestServers(m)
		}
	case *wire.Deposit: // A root keeps them from its successors too.
		if b.Kinds.Has(Partial) && m.Copy == wire.Copy_COPY_HEIR && !b.isOfMember(m) {
			return nil
		}
	case *wire.BeaconAck:
		return b.acknowledge(to, m)
	case *wire.LeafSet:
		if b.Kinds.Has(Names) {
			refs := b.refs(around(b.members, to, leavesNamed))
			side := uint32(len(refs)/10/2) + 1
			return &wire.LeafSet{Refs: refs, WantReply: m.WantReply, Digest: wire.Digest(refs), Up: side, Down: side, DeadRefs: b.dead(to, m.DeadRefs)}
		}
	case *wire.Row:
		if b.Kinds.Has(Names) {
			refs := b.refs(b.row(to, int(m.Level), perSlot))
			return &wire.Row{Level: m.Level, Refs: refs, WantReply: m.WantReply, Digest: wire.Digest(refs), DeadRefs: b.dead(to, m.DeadRefs)}
		}
	case *wire.Records:
		if b.Kinds.Has(Names) {
			friends := slices.DeleteFunc(slices.Clone(m.Records), b.isOutsider)
			return &wire.Records{Records: friends}
		}
	case *wire.Refresh:
		if b.Kinds.Has(Dead) && len(m.Dead) == 0 {
			m = proto.CloneOf(m)
			for _, id := range around(b.victims, to, wire.MaxDead) {
				m.Dead = append(m.Dead, id[:8]...)
			}
			return m
		}
	}
	return m
}

// acknowledge forges a beacon acknowledgement. The link is never refused and, depending on the
// attacks, the sender appears adjacent and reports honest nodes as dead.
func (b *Band) acknowledge(to idspace.ID, m *wire.BeaconAck) wire.Message {
	m = proto.CloneOf(m)
	m.Refused, m.DeadRefs = false, b.dead(to, m.DeadRefs)
	if own := b.coords[to]; own != nil && b.Kinds.Has(Near) {
		m.Coord = own
	}
	return m
}

// dead returns the nodes to report as dead to a peer: its honest ring neighbors with the Dead
// attack, and refs otherwise.
func (b *Band) dead(to idspace.ID, refs []byte) []byte {
	if !b.Kinds.Has(Dead) {
		return refs
	}
	return b.refs(around(b.victims, to, wire.MaxDead))
}
