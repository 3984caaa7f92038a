package hostile

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"google.golang.org/protobuf/proto"
)

// omitHonestServers rewrites a reply to a lookup that a malicious node sends or forwards.
func (b *Band) omitHonestServers(m *wire.Routed) *wire.Routed {
	reply, err := wire.Unpack(m.Body, new(wire.LocateReply))
	if err != nil {
		return m
	}
	reply.Replicas = slices.DeleteFunc(reply.Replicas, func(f *wire.FoundReplica) bool { return b.isOutsider(f.Server) })
	m = proto.CloneOf(m)
	m.Body = wire.Pack(reply.Brief())
	return m
}

// isOfMember reports whether a deposit has the pointers of a malicious server.
func (b *Band) isOfMember(m *wire.Deposit) bool {
	return slices.ContainsFunc(m.Laid, func(l *wire.Laid) bool {
		rec, err := l.Pointer.Batch()
		return err == nil && b.Has(wire.ID(rec.Server))
	})
}

// noteAccomplice tells the whole band of a publish by one of its members.
func (b *Band) noteAccomplice(m wire.Message) {
	r, ok := m.(*wire.Routed)
	if !ok || !b.Kinds.Has(Partial) || r.Reply || r.BodyKind != wire.BodyKind_BODY_PUBLISH {
		return
	}
	p, _ := wire.Unpack(r.Body, new(wire.Publish)) // An invalid one has no valid pointer.
	if rec, err := p.Pointer.Batch(); err == nil && b.Has(wire.ID(rec.Server)) {
		if b.accomplices == nil {
			b.accomplices = make(map[idspace.ID]*wire.FoundReplica)
		}
		b.accomplices[wire.ID(rec.Guid)] = &wire.FoundReplica{Pointer: p.Pointer, Server: p.Server, LeftS: 60}
	}
}

// nameAccomplice answers a lookup with a malicious server, if the object has one.
func (b *Band) nameAccomplice(self idspace.ID, m *wire.Routed) []wire.Message {
	if len(b.accomplices) == 0 || m.Reply || m.BodyKind != wire.BodyKind_BODY_LOCATE {
		return nil
	}
	query, err := wire.Unpack(m.Body, new(wire.Locate))
	if err != nil || b.accomplices[wire.ID(query.Guid)] == nil {
		return nil
	}
	body := wire.Pack(&wire.LocateReply{Replicas: []*wire.FoundReplica{b.accomplices[wire.ID(query.Guid)]}})
	return []wire.Message{&wire.Ack{Tx: m.Tx}, b.back(self, m, &wire.Routed{BodyKind: m.BodyKind, Body: body})}
}
