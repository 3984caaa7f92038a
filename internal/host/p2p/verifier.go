package p2p

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"runtime"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/record"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// envelopeRecord is a record in the form that libp2p's signed envelopes need.
type envelopeRecord struct {
	kind    wire.RecordKind
	payload []byte
}

var _ record.Record = (*envelopeRecord)(nil)

func (*envelopeRecord) Domain() string                   { return wire.Domain }
func (r *envelopeRecord) Codec() []byte                  { return []byte(r.kind) }
func (r *envelopeRecord) MarshalRecord() ([]byte, error) { return r.payload, nil }

func (r *envelopeRecord) UnmarshalRecord(b []byte) error {
	r.payload = b
	return nil
}

// signRecord signs a record with a libp2p envelope.
func signRecord(kind wire.RecordKind, payload []byte, key crypto.PrivKey) (*wire.SignedRecord, error) {
	envelope, err := record.Seal(&envelopeRecord{kind, payload}, key)
	if err != nil {
		return nil, err
	}
	raw, err := envelope.Marshal()
	if err != nil {
		return nil, err
	}
	// A SignedRecord has the same fields as libp2p's Envelope (wire.proto).
	r := new(wire.SignedRecord)
	return r, proto.Unmarshal(raw, r)
}

// checkKey returns an error if other nodes would refuse the key because of its size.
func checkKey(key crypto.PubKey) error {
	packed, err := crypto.MarshalPublicKey(key)
	if err == nil && len(packed) > wire.MaxKey {
		err = fmt.Errorf("the host's public key has %d bytes, and others take %d at most: use an Ed25519 key, or RSA of 4096 bits", len(packed), wire.MaxKey)
	}
	return err
}

// signer checks the signature of a record, and nothing else. It returns the peer that has
// signed.
func signer(raw []byte) (peer.ID, error) {
	envelope, err := record.ConsumeTypedEnvelope(raw, new(envelopeRecord))
	if err != nil {
		return "", err
	}
	return peer.IDFromPublicKey(envelope.PublicKey)
}

// verifier checks signed records, and remembers which were good. It leaves one processor to the
// loop, if there are several.
type verifier struct {
	network string
	slots   chan struct{}
	// good has the hashes of good records. The value is the node's ID for a node record, else
	// zero.
	good *lru.Cache[[sha256.Size]byte, idspace.ID]
	book *addressBook
	// certificates decides whose addresses get into the book.
	certificates *certificates
}

func newVerifier(network string, size int, b *addressBook) (*verifier, error) {
	good, err := lru.New[[sha256.Size]byte, idspace.ID](size)
	if err != nil {
		return nil, err
	}
	return &verifier{network: network, slots: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)-1)), good: good, book: b}, nil
}

// message checks all records that must be checked before a machine gets m. Good node records go
// into the address book.
func (v *verifier) message(ctx context.Context, m wire.Message, by *sender) error {
	records, err := wire.Signed(m)
	if err != nil {
		return err
	}
	for _, r := range records {
		if err := v.record(ctx, r, by); err != nil {
			return err
		}
	}
	return nil
}

// record checks the record of a node or a batch. by is the peer that has sent it; nil means that
// no peer has, and that no rate applies.
func (v *verifier) record(ctx context.Context, r *wire.SignedRecord, by *sender) error {
	raw, err := proto.MarshalOptions{Deterministic: true}.Marshal(r)
	if err != nil {
		return err
	}
	hash := sha256.Sum256(raw)
	if id, ok := v.good.Get(hash); ok {
		if id.IsZero() || v.book.knows(id) {
			return nil
		}
		rec, err := r.Node() // the book has forgotten the node
		if err == nil {
			v.learn(rec)
		}
		return err
	}
	if by != nil {
		if err := by.awaitCheck(ctx); err != nil {
			return err
		}
	}
	select {
	case v.slots <- struct{}{}:
		defer func() { <-v.slots }()
	case <-ctx.Done():
		return ctx.Err()
	}
	whose, err := signer(raw)
	if err != nil {
		return err
	}
	id, err := v.checkSubject(r, whose)
	if err != nil {
		return err
	}
	v.good.Add(hash, id)
	return nil
}

// checkSubject checks that r is about its signer and for this network. For a node record it
// returns the node's ID.
func (v *verifier) checkSubject(r *wire.SignedRecord, by peer.ID) (idspace.ID, error) {
	switch wire.RecordKind(r.PayloadType) {
	case wire.NodeKind:
		rec, err := r.Node()
		switch {
		case err != nil:
			return idspace.ID{}, err
		case rec.Network != v.network:
			return idspace.ID{}, errOtherNetwork
		case peer.ID(rec.Peer) != by:
			return idspace.ID{}, errors.New("node record signed by another node")
		}
		v.learn(rec)
		return rec.ID(), nil
	case wire.BatchKind:
		rec, err := r.Batch()
		switch {
		case err != nil:
			return idspace.ID{}, err
		case rec.Network != v.network:
			return idspace.ID{}, errOtherNetwork
		case wire.ID(rec.Server) != idOf(by):
			return idspace.ID{}, errors.New("batch signed by another node")
		}
		return idspace.ID{}, nil
	}
	return idspace.ID{}, fmt.Errorf("record of type %q has no place here", r.PayloadType)
}

// learn adds a node to the address book if its certificate admits it. Other records pass as well,
// because the node that has passed them on is not to blame. But this node never dials their nodes.
func (v *verifier) learn(rec *wire.NodeRecord) {
	if v.certificates.check(rec.Admission, peer.ID(rec.Peer)) == nil {
		v.book.learn(rec)
	}
}

// errOtherNetwork is the error for records of other networks.
var errOtherNetwork = errors.New("record of another network")
