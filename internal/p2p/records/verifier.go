package records

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"runtime"

	"github.com/libp2p/go-libp2p/core/peer"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Verifier verifies signed records and caches the hashes of valid ones. It runs at most
// GOMAXPROCS-1 verifications concurrently (but at least one), to leave a CPU for the event loop.
type Verifier struct {
	// OnOwn, if set, is called with each newly verified node record that bears this node's key.
	OnOwn func(*wire.NodeRecord)

	network string
	slots   chan struct{}
	// valid maps the hash of each verified record to the node's ID, or to zero for a batch record.
	valid lru.Cache[[sha256.Size]byte, idspace.ID]
	book  *Book
	gate  Gate // decides which nodes are added to the book
}

// A Throttle limits the rate of signature checks for one peer.
type Throttle interface {
	// AwaitCheck blocks until the next signature may be verified.
	AwaitCheck(ctx context.Context) error
}

// NewVerifier returns a verifier that caches up to size results. It adds a valid node record to b
// if gate admits the node.
func NewVerifier(network string, size int, b *Book, gate Gate) *Verifier {
	valid := lru.MustNew[[sha256.Size]byte, idspace.ID](size)
	return &Verifier{network: network, slots: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)-1)), valid: valid, book: b, gate: gate}
}

// VerifyMessage calls Verify for every record in m that must be verified before m reaches the state
// machine.
func (v *Verifier) VerifyMessage(ctx context.Context, m wire.Message, by Throttle) error {
	records, err := wire.Signed(m)
	if err != nil {
		return err
	}
	for _, r := range records {
		if err := v.Verify(ctx, r, by); err != nil {
			return err
		}
	}
	return nil
}

// Verify checks the signature, signer and network of a node record or batch record. Valid node
// records are added to the address book. by is the throttle of the peer that sent the record, or
// nil for no rate limit.
func (v *Verifier) Verify(ctx context.Context, r *wire.SignedRecord, by Throttle) error {
	raw, err := proto.MarshalOptions{Deterministic: true}.Marshal(r)
	if err != nil {
		return err
	}
	hash := sha256.Sum256(raw)
	if id, ok := v.valid.Get(hash); ok {
		if id.IsZero() || v.book.touch(id) {
			return nil
		}
		rec, err := r.Node() // The record is valid, but was evicted from the book.
		if err == nil {
			v.learn(rec)
		}
		return err
	}
	if by != nil {
		if err := by.AwaitCheck(ctx); err != nil {
			return err
		}
	}
	select {
	case v.slots <- struct{}{}:
		defer func() { <-v.slots }()
	case <-ctx.Done():
		return ctx.Err()
	}
	signer, err := Signer(raw)
	if err != nil {
		return err
	}
	id, err := v.checkSubject(r, signer)
	if err != nil {
		return err
	}
	if wire.RecordKind(r.PayloadType) != wire.TestimonyKind { // Each of those is used once.
		v.valid.Add(hash, id)
	}
	return nil
}

// VerifyNode is like Verify for an encoded node record, which it returns.
func (v *Verifier) VerifyNode(ctx context.Context, encoded []byte) (*wire.NodeRecord, error) {
	signed := new(wire.SignedRecord)
	if err := proto.Unmarshal(encoded, signed); err != nil || signed.Size() > wire.MaxRecord {
		return nil, errors.New("malformed record")
	}
	record, err := signed.Node()
	if err != nil {
		return nil, err
	}
	return record, v.Verify(ctx, signed, nil)
}

// Purge empties the cache. Call it when the gate changes, so that refused records are reconsidered.
func (v *Verifier) Purge() { v.valid.Purge() }

// checkSubject checks that r describes its signer and belongs to this network. For a node record it
// returns the node's ID.
func (v *Verifier) checkSubject(r *wire.SignedRecord, by peer.ID) (idspace.ID, error) {
	switch wire.RecordKind(r.PayloadType) {
	case wire.NodeKind:
		rec, err := r.Node()
		switch {
		case err != nil:
			return idspace.ID{}, err
		case rec.Network != v.network:
			return idspace.ID{}, ErrOtherNetwork
		case peer.ID(rec.Peer) != by:
			return idspace.ID{}, errors.New("node record signed by another node")
		}
		if v.OnOwn != nil && rec.ID() == v.book.self {
			v.OnOwn(rec)
		}
		v.learn(rec)
		return rec.ID(), nil
	case wire.TestimonyKind:
		rec, err := r.Testimony()
		if err == nil && (rec.Network != v.network || wire.ID(rec.Node) != IDOf(by)) {
			err = errors.New("testimony of another node or network")
		}
		return idspace.ID{}, err
	case wire.BatchKind:
		rec, err := r.Batch()
		switch {
		case err != nil:
			return idspace.ID{}, err
		case rec.Network != v.network:
			return idspace.ID{}, ErrOtherNetwork
		case wire.ID(rec.Server) != IDOf(by):
			return idspace.ID{}, errors.New("batch signed by another node")
		}
		return idspace.ID{}, nil
	}
	return idspace.ID{}, fmt.Errorf("unexpected record of type %q", r.PayloadType)
}

// learn adds a node to the address book if its credentials are valid. A record with invalid
// credentials is not an error, because the peer that forwarded it is not at fault. Leaving it out
// of the book ensures that its node is never dialed.
func (v *Verifier) learn(rec *wire.NodeRecord) {
	if v.gate.Check(CredentialsOf(rec), peer.ID(rec.Peer)) == nil {
		v.book.Add(rec)
	}
}

// ErrOtherNetwork means that a record belongs to a different network.
var ErrOtherNetwork = errors.New("record of another network")
