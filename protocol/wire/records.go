package wire

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// RecordKind identifies the type of a signed record. It is the payload type of the libp2p envelope.
type RecordKind string

// Kinds of signed records.
const (
	NodeKind   RecordKind = "/tapestry/node"
	BatchKind  RecordKind = "/tapestry/batch"
	OriginKind RecordKind = "/tapestry/origin"
	// TestimonyKind is the kind of the records with which witnesses sign their routed replies.
	TestimonyKind RecordKind = "/tapestry/testimony"
	// AdmissionKind is the kind of admission certificates, which are signed by an operator rather than
	// by the node.
	AdmissionKind RecordKind = "/tapestry/admission"
)

// Domain is the envelope domain under which records of every kind are signed.
const Domain = "tapestry"

// Size returns the size of r in bytes, as counted against MaxRecord.
func (r *SignedRecord) Size() int {
	return len(r.GetPublicKey()) + len(r.GetPayloadType()) + len(r.GetPayload()) + len(r.GetSignature())
}

// Node decodes and validates the node record in r. The caller must verify the signature.
func (r *SignedRecord) Node() (*NodeRecord, error) {
	rec, err := openRecord(r, NodeKind, new(NodeRecord))
	if err != nil {
		return nil, err
	}
	if len(rec.Zone) > MaxZone {
		return nil, fmt.Errorf("node record with a zone of %d bytes", len(rec.Zone))
	}
	if len(rec.Peer) == 0 && len(r.PublicKey) == 0 {
		return nil, errors.New("node record without a public key")
	}
	if len(rec.Peer) == 0 {
		rec.Peer = PeerOf(r.PublicKey)
	}
	if len(rec.Lease) != 0 && len(rec.Lease) != tokenSize {
		return nil, fmt.Errorf("node record with a lease of %d bytes", len(rec.Lease))
	}
	if err := checkIDs("routers", rec.Routers, MaxRouters); err != nil {
		return nil, err
	}
	return rec, checkLen("network", len(rec.Network), MaxNetwork)
}

// Pointer decodes and validates the record of a single object, which is the header of a
// single-object batch. The caller must verify the signature.
func (r *SignedRecord) Pointer() (*BatchRecord, error) {
	rec, err := r.Batch()
	if err == nil && rec.Objects() != 1 {
		err = fmt.Errorf("batch of %d objects, want one object", rec.Objects())
	}
	return rec, err
}

// Origin decodes and validates the record that authenticates the sender of a message. The caller
// must verify the signature.
func (r *SignedRecord) Origin() (*MessageRecord, error) {
	rec, err := openRecord(r, OriginKind, new(MessageRecord))
	if err != nil {
		return nil, err
	}
	return rec, rec.check()
}

// Testimony decodes and validates the record that authenticates the reply of a witness. The caller
// must verify the signature.
func (r *SignedRecord) Testimony() (*TestimonyRecord, error) {
	rec, err := openRecord(r, TestimonyKind, new(TestimonyRecord))
	if err != nil {
		return nil, err
	}
	return rec, rec.check()
}

func (m *TestimonyRecord) check() error { return checkID("node", m.Node) }

// Admission decodes and validates the admission certificate in r. The caller must verify the
// signature.
func (r *SignedRecord) Admission() (*AdmissionRecord, error) {
	rec, err := openRecord(r, AdmissionKind, new(AdmissionRecord))
	if err != nil {
		return nil, err
	}
	return rec, checkLen("network", len(rec.Network), MaxNetwork)
}

func openRecord[R proto.Message](r *SignedRecord, kind RecordKind, into R) (R, error) {
	if RecordKind(r.GetPayloadType()) != kind {
		return into, fmt.Errorf("record of type %q, want %q", r.GetPayloadType(), kind)
	}
	if err := unmarshal(r.Payload, into); err != nil {
		return into, fmt.Errorf("%s: %w", kind, err)
	}
	return into, nil
}

// ID returns the node's ID, which is the hash of its peer ID.
func (r *NodeRecord) ID() idspace.ID { return idspace.Hash(r.Peer) }

// Stamp identifies one version of a node's record. The zero Stamp means "no record".
type Stamp struct{ Generation, Version uint64 }

// Stamp returns the generation and version of r.
func (r *NodeRecord) Stamp() Stamp { return Stamp{r.Generation, r.Version} }

// Before reports whether s is older than t, comparing generations first and then versions.
func (s Stamp) Before(t Stamp) bool {
	return s.Generation < t.Generation || (s.Generation == t.Generation && s.Version < t.Version)
}

// Known returns the version of the receiver's node record that the sender of the Hello has cached.
func (m *Hello) Known() Stamp { return Stamp{m.KnownGeneration, m.KnownVersion} }

// Newer reports whether r supersedes old.
func (r *NodeRecord) Newer(old *NodeRecord) bool { return old.Stamp().Before(r.Stamp()) }

// Signed returns the records in m whose signatures must be verified before m is passed to a state
// machine. It returns an error if the body of m cannot be decoded.
func Signed(m Message) ([]*SignedRecord, error) {
	switch m := m.(type) {
	case *Hello:
		if m.Record != nil {
			return []*SignedRecord{m.Record}, nil
		}
	case *Records:
		return m.Records, nil
	case *WitnessReply:
		if len(m.Path) == 0 {
			return m.Named, nil
		}
	case *Deposit:
		return signedInDeposit(m), nil
	case *Offer:
		var records []*SignedRecord
		if m.Server != nil {
			records = append(records, m.Server)
		}
		for _, r := range m.Ranges {
			records = append(records, r.Header)
		}
		return records, nil
	case *Multicast:
		// The signature of an application's multicast is verified on delivery, like that of any
		// application message.
		if m.Insertion != nil {
			return []*SignedRecord{m.Insertion.Record}, nil
		}
	case *Routed:
		return signedInBody(m)
	}
	return nil, nil
}

func signedInDeposit(m *Deposit) []*SignedRecord {
	var records []*SignedRecord
	if m.Server != nil {
		records = append(records, m.Server)
	}
	for _, l := range m.Laid {
		records = append(records, l.Pointer)
	}
	for _, p := range m.Parts {
		records = append(records, p.Header)
	}
	return records
}

func signedInBody(m *Routed) ([]*SignedRecord, error) {
	switch {
	case m.Reply && m.Refusal != Refusal_REFUSAL_NONE:
		return nil, nil
	case m.BodyKind == BodyKind_BODY_JOIN && !m.Reply:
		b, err := Unpack(m.Body, new(Join))
		return append(lenders(b.GetLent()), b.GetRecord()), err
	case m.BodyKind == BodyKind_BODY_JOIN && len(m.Path) == 0:
		b, err := Unpack(m.Body, new(JoinReply))
		return append(lenders(b.GetLent()), b.GetRecords()...), err
	case m.BodyKind == BodyKind_BODY_SELF_PROBE && !m.Reply:
		b, err := Unpack(m.Body, new(SelfProbe))
		return []*SignedRecord{b.GetRecord()}, err
	case m.BodyKind == BodyKind_BODY_SELF_PROBE && len(m.Path) == 0:
		b, err := Unpack(m.Body, new(SelfProbeReply))
		return slices.Concat(b.GetLeaves(), b.GetRows()), err
	case m.BodyKind == BodyKind_BODY_PUBLISH && !m.Reply:
		b, err := Unpack(m.Body, new(Publish))
		return []*SignedRecord{b.GetPointer(), b.GetServer()}, err
	case m.BodyKind == BodyKind_BODY_LOCATE && m.Reply && len(m.Path) == 0:
		return signedInLocateReply(m)
	}
	return nil, nil
}

func lenders(loans []*Loan) (records []*SignedRecord) {
	for _, l := range loans {
		records = append(records, l.GetLender())
	}
	return records
}

// signedInLocateReply returns the records in a lookup response. Only the requester verifies them;
// forwarding nodes do not.
func signedInLocateReply(m *Routed) ([]*SignedRecord, error) {
	b, err := Unpack(m.Body, new(LocateReply))
	if err != nil {
		return nil, err
	}
	var records []*SignedRecord
	for _, r := range b.Replicas {
		records = append(records, r.Pointer, r.Server)
	}
	records = append(records, b.Testimony)
	records = slices.DeleteFunc(records, func(r *SignedRecord) bool { return r == nil })
	return append(records, b.Nearest...), nil
}

// NeedsRouters reports whether the node is a client or an interim member. r may be nil.
func (r *NodeRecord) NeedsRouters() bool { return r.GetClient() || r.GetInterim() }

// Scope returns the value of MessageRecord.scope for a routed message.
func (m *AppMessage) Scope() []byte {
	return append([]byte{0}, Pack(&AppMessage{Guid: m.Guid, Id: m.Id, Prefix: m.Prefix})...)
}

// Scope returns the value of MessageRecord.scope for a multicast.
func (m *Multicast) Scope() []byte { return []byte{1, byte(m.Digits)} }

// NewMessageRecord returns the record that the sender of a message signs.
func NewMessageRecord(network string, call uint64, key []byte, app string, payload, scope []byte) *MessageRecord {
	hash := sha256.Sum256(payload)
	return &MessageRecord{Network: network, Call: call, Key: key, App: app, PayloadHash: hash[:], Scope: scope}
}

func (r *MessageRecord) check() error {
	return errors.Join(checkID("key", r.Key), checkLen("app", len(r.App), MaxApp))
}

// Covers reports whether r is the origin record want. The caller must verify the signature.
func (r *SignedRecord) Covers(want *MessageRecord) bool {
	got, err := r.Origin()
	if len(got.GetScope()) == 0 {
		want.Scope = nil
	}
	return err == nil && got.Network == want.Network && got.Call == want.Call && got.App == want.App &&
		bytes.Equal(got.Key, want.Key) && bytes.Equal(got.PayloadHash, want.PayloadHash) && bytes.Equal(got.Scope, want.Scope)
}
