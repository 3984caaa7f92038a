package wire

import (
	"bytes"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// This file implements short records. An object record is always sent together with
// its server's node record, so its short form omits the payload type, the server ID and the public
// key. A short node record omits only the payload type. Decoding restores the full records, because
// signatures and hashes are computed over the full form.

// Short returns m in the form to send: its signed records may lack redundant fields.
func Short(m Message) Message {
	switch m := m.(type) {
	case *Deposit:
		return m.brief()
	case *Offer:
		return m.brief()
	}
	return m
}

// Brief returns a copy of m whose signed records are short: they omit the fields that the receiver
// can derive.
func (m *Publish) Brief() *Publish {
	return &Publish{
		Pointer: m.Pointer.brief(BatchKind, m.Server), Server: m.Server.brief(NodeKind, nil), Salt: m.Salt, Roots: m.Roots,
		LeftS: m.LeftS, Pulse: m.Pulse,
	}
}

func (m *Publish) restore() {
	m.Server.restore(NodeKind, nil)
	m.Pointer.restore(BatchKind, m.Server)
}

// Brief returns a copy of m whose signed records omit the fields that the receiver can derive.
func (m *LocateReply) Brief() *LocateReply {
	short := &LocateReply{
		Silent: m.Silent, SilentS: m.SilentS, Unsure: m.Unsure, Root: m.Root, Overflow: m.Overflow, Confirmed: m.Confirmed, Doubt: m.Doubt,
		Holder: m.Holder, Salts: m.Salts, UnsureSalts: m.UnsureSalts, Testimony: m.Testimony,
	}
	for _, r := range m.Replicas {
		short.Replicas = append(short.Replicas, &FoundReplica{
			Pointer: r.Pointer.brief(BatchKind, r.Server), Server: r.Server.brief(NodeKind, nil), RttUs: r.RttUs, Doubted: r.Doubted,
			Coord: r.Coord, Doors: r.Doors, Proof: r.Proof, Under: r.Under, LeftS: r.LeftS,
			Name: r.Name, Generation: r.Generation, Counter: r.Counter,
		})
	}
	for _, r := range m.Nearest {
		short.Nearest = append(short.Nearest, r.brief(NodeKind, nil))
	}
	return short
}

func (m *LocateReply) restore() {
	for _, r := range m.Replicas {
		r.GetServer().restore(NodeKind, nil)
		r.GetPointer().restore(BatchKind, r.GetServer())
	}
	for _, r := range m.Nearest {
		r.restore(NodeKind, nil)
	}
}

// brief returns a copy of m whose signed records omit the fields that the receiver can derive. If m
// does not include the server's node record, the object records keep their public keys.
func (m *Deposit) brief() *Deposit {
	short := &Deposit{
		Server: m.Server.brief(NodeKind, nil), Copy: m.Copy, Pulse: m.Pulse, Laid: make([]*Laid, len(m.Laid)), Parts: make([]*BatchPart, len(m.Parts)),
		Ask: m.Ask, PatienceMs: m.PatienceMs, Ref: m.Ref,
	}
	for i, l := range m.Laid {
		short.Laid[i] = &Laid{
			Pointer: l.Pointer.brief(BatchKind, m.Server), Salt: l.Salt, Roots: l.Roots, LeftS: l.LeftS, LatencyUs: l.LatencyUs,
			Proof: l.Proof, Under: l.Under,
		}
	}
	for i, p := range m.Parts {
		short.Parts[i] = &BatchPart{Header: p.Header.brief(BatchKind, m.Server), Lists: p.Lists, LeftS: p.LeftS, LatencyUs: p.LatencyUs}
	}
	return short
}

func (m *Deposit) restore() {
	m.Server.restore(NodeKind, nil)
	for _, l := range m.Laid {
		l.GetPointer().restore(BatchKind, m.Server)
	}
	for _, p := range m.Parts {
		p.GetHeader().restore(BatchKind, m.Server)
	}
}

func (m *Offer) brief() *Offer {
	short := &Offer{Server: m.Server.brief(NodeKind, nil), Copy: m.Copy, Pulse: m.Pulse, Ref: m.Ref}
	for i, r := range m.Ranges {
		var header *SignedRecord // omitted if it is that of the previous range
		if i == 0 || r.Header != m.Ranges[i-1].Header {
			header = r.Header.brief(BatchKind, m.Server)
		}
		short.Ranges = append(short.Ranges, &OfferedRange{
			Id: r.Id, Version: r.Version, Header: header, LeftS: r.LeftS, LatencyUs: r.LatencyUs,
			Salt: r.Salt, Keys: r.Keys, Count: r.Count, Pending: r.Pending, Whole: r.Whole, Removed: r.Removed, RemovedSum: r.RemovedSum,
			Ready: r.Ready,
		})
	}
	return short
}

func (m *Offer) restore() {
	m.Server.restore(NodeKind, nil)
	for i, r := range m.Ranges {
		if i > 0 && r.Header == nil {
			r.Header = m.Ranges[i-1].Header
		}
		r.GetHeader().restore(BatchKind, m.Server)
	}
}

// brief returns a copy of r without the fields that restore can derive. It returns r itself if r is
// not of the given kind or has no public key.
func (r *SignedRecord) brief(kind RecordKind, server *SignedRecord) *SignedRecord {
	if r == nil || RecordKind(r.PayloadType) != kind || len(r.PublicKey) == 0 {
		return r
	}
	short := &SignedRecord{PublicKey: r.PublicKey, Payload: r.Payload, Signature: r.Signature}
	if server != nil && bytes.Equal(server.PublicKey, r.PublicKey) {
		short.PublicKey = nil
	}
	if kind == BatchKind {
		short.Payload = withoutServer(r.Payload, r.PublicKey)
	}
	return short
}

// shortened is a message that may contain short records, which omit redundant fields. Its restore
// method fills in those fields in place.
type shortened interface{ restore() }

// restore fills in the fields of r that brief omitted. A record is short if it has no payload type.
func (r *SignedRecord) restore(kind RecordKind, server *SignedRecord) {
	if r == nil || len(r.PayloadType) > 0 {
		return
	}
	r.PayloadType = []byte(kind)
	if len(r.PublicKey) == 0 {
		r.PublicKey = server.GetPublicKey()
	}
	if kind == BatchKind {
		r.Payload = withServer(r.Payload, r.PublicKey)
	}
}

// serverField is the protobuf field number of BatchRecord.server.
const serverField = 3

// withoutServer removes the server field from an encoded BatchRecord. It returns payload unchanged
// if withServer could not restore it byte for byte.
func withoutServer(payload, key []byte) []byte {
	at, end := findServer(payload)
	if at == end {
		return payload
	}
	short := append(append(make([]byte, 0, len(payload)), payload[:at]...), payload[end:]...)
	if !bytes.Equal(withServer(short, key), payload) {
		return payload
	}
	return short
}

// withServer inserts the server ID derived from the public key into an encoded BatchRecord, unless
// the record already has a server field.
func withServer(payload, key []byte) []byte {
	at, end := findServer(payload)
	if at != end {
		return payload
	}
	id := idspace.Hash(PeerOf(key))
	whole := make([]byte, 0, len(payload)+len(id)+2)
	whole = protowire.AppendTag(append(whole, payload[:at]...), serverField, protowire.BytesType)
	return append(protowire.AppendBytes(whole, id[:]), payload[at:]...)
}

// findServer returns the byte range of the server field in an encoded BatchRecord. If the field is
// missing, it returns the empty range at which to insert it.
func findServer(payload []byte) (at, end int) {
	for at < len(payload) {
		number, _, n := protowire.ConsumeField(payload[at:])
		switch {
		case n < 0 || number > serverField:
			return at, at
		case number == serverField:
			return at, at + n
		}
		at += n
	}
	return at, at
}
