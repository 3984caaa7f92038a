package wire

import "google.golang.org/protobuf/proto"

// Release 0.1.0 lacks the Brief feature, and needs full records.

// expanded returns a copy of m in which the body's short records are restored to their full form,
// for a peer without the Brief feature. It returns m itself if the body has no short records or
// cannot be decoded.
func (m *Routed) expanded() *Routed {
	var b interface {
		proto.Message
		shortened
	}
	switch {
	case m.BodyKind == BodyKind_BODY_PUBLISH && !m.Reply:
		b = new(Publish)
	case m.BodyKind == BodyKind_BODY_LOCATE && m.Reply && len(m.Body) > 0:
		b = new(LocateReply)
	default:
		return m
	}
	// Use proto.Unmarshal, because this package's unmarshal discards unknown fields. A forwarding node
	// must preserve them.
	if checkCounts(m.Body, b) != nil || proto.Unmarshal(m.Body, b) != nil || !b.restore() {
		return m
	}
	body, err := proto.Marshal(b)
	if err != nil {
		return m
	}
	whole := m.Copy()
	whole.Body = body
	return whole
}
