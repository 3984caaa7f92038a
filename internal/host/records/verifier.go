package records

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"runtime"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/libp2p/go-libp2p/core/peer"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Verifier checks signed records, and remembers which were good. It leaves one processor to the
// loop, if there are several.
type Verifier struct {
	network string
	slots   chan struct{}
	// good has the hashes of good records. The value is the node's ID for a node record, else
	// zero.
	good *lru.Cache[[sha256.Size]byte, idspace.ID]
	book *Book
	// certificates decides whose addresses get into the book.
	certificates *Certificates
}

// A Throttle limits the rate of signature checks for one peer.
type Throttle interface {
	// AwaitCheck blocks until the next signature may be verified.
	AwaitCheck(ctx context.Context) error
}

// NewVerifier returns a verifier that caches up to size results. It adds a valid node record to b
// if certificates, which may be nil, admits the node.
func NewVerifier(network string, size int, b *Book, certificates *Certificates) (*Verifier, error) {
	good, err := lru.New[[sha256.Size]byte, idspace.ID](size)
	if err != nil {
		return nil, err
	}
	return &Verifier{network: network, slots: make(chan struct{}, max(1, runtime.GOMAXPROCS(0)-1)), good: good, book: b, certificates: certificates}, nil
}

// VerifyMessage checks all records that must be checked before a machine gets m. Good node records go
// into the address book.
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

// Verify checks the record of a node or a batch. by is the peer that has sent it; nil means that
// no peer has, and that no rate applies.
func (v *Verifier) Verify(ctx context.Context, r *wire.SignedRecord, by Throttle) error {
	raw, err := proto.MarshalOptions{Deterministic: true}.Marshal(r)
	if err != nil {
		return err
	}
	hash := sha256.Sum256(raw)
	if id, ok := v.good.Get(hash); ok {
		if id.IsZero() || v.book.Contains(id) {
			return nil
		}
		rec, err := r.Node() // the book has forgotten the node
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
	whose, err := Signer(raw)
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
		v.learn(rec)
		return rec.ID(), nil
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
	return idspace.ID{}, fmt.Errorf("record of type %q has no place here", r.PayloadType)
}

// learn adds a node to the address book if its certificate admits it. Other records pass as well,
// because the node that has passed them on is not to blame. But this node never dials their nodes.
func (v *Verifier) learn(rec *wire.NodeRecord) {
	if v.certificates.Check(rec.Admission, peer.ID(rec.Peer)) == nil {
		v.book.Add(rec)
	}
}

// ErrOtherNetwork is the error for records of other networks.
var ErrOtherNetwork = errors.New("record of another network")
