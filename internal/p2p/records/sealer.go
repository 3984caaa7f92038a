package records

import (
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"math/big"
	"slices"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/crypto/nacl/box"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

const (
	maxBoxes  = 4096 // cached shared keys
	nonceSize = 24
)

// A Sealer implements messages.Sealer with NaCl's box. The keys are the nodes' Ed25519 keys in
// their X25519 form. A node with another type of key derives an Ed25519 key from it, and lists that
// in its record.
type Sealer struct {
	public  ed25519.PublicKey
	private [32]byte
	derived bool
	book    *Book
	boxes   lru.Cache[string, *sharedBox]
}

// NewSealer returns the Sealer of the node with the given key.
func NewSealer(key crypto.PrivKey, book *Book) *Sealer {
	seed, err := key.Raw()
	s := &Sealer{derived: err != nil || key.Type() != crypto.Ed25519, book: book}
	if err != nil { // The key cannot be exported.
		seed = []byte(rand.Text())
	}
	if s.derived {
		seed, _ = hkdf.Key(sha256.New, seed, nil, "tapestry seal key", ed25519.SeedSize) // The size is valid.
	}
	seed = seed[:ed25519.SeedSize]
	s.public = ed25519.NewKeyFromSeed(seed).Public().(ed25519.PublicKey)
	expanded := sha512.Sum512(seed) // RFC 8032 §5.1.5
	s.private = [32]byte(expanded[:])
	s.boxes = lru.MustNew[string, *sharedBox](maxBoxes)
	return s
}

// Key returns this node's public key.
func (s *Sealer) Key() []byte { return s.public }

// IsOwnKey reports whether Key is the node's identity.
func (s *Sealer) IsOwnKey() bool { return !s.derived }

// To returns the box for a node, according to its record in the book, or else to signed.
func (s *Sealer) To(node idspace.ID, signed *wire.SignedRecord) env.Box {
	record := s.book.Record(node)
	if record == nil {
		record, _ = signed.Node() // Without a record, there is no feature either.
	}
	if !record.Has(wire.Sealing) || record.ID() != node {
		return nil
	}
	if len(record.SealKey) > 0 {
		return s.From(record.SealKey)
	}
	key, err := peer.ID(record.Peer).ExtractPublicKey()
	if err != nil {
		return nil
	}
	raw, _ := key.Raw() // From refuses an empty key.
	return s.From(raw)
}

// From returns the box for the owner of an Ed25519 key, or nil if the key is malformed.
func (s *Sealer) From(key []byte) env.Box {
	if b, ok := s.boxes.Get(string(key)); ok {
		return b
	}
	public, err := crypto.UnmarshalEd25519PublicKey(key)
	if err != nil {
		return nil
	}
	owner, err := peer.IDFromPublicKey(public)
	u, ok := montgomery(key)
	if err != nil || !ok {
		return nil
	}
	b := &sharedBox{owner: IDOf(owner)}
	box.Precompute(&b.key, &u, &s.private)
	s.boxes.Add(string(key), b)
	return b
}

// prime is the order of the field of Curve25519.
var prime = new(big.Int).Sub(new(big.Int).Lsh(big.NewInt(1), 255), big.NewInt(19))

// montgomery converts an Ed25519 public key to an X25519 one: u = (1+y)/(1-y) (RFC 7748 §4.1).
func montgomery(key []byte) (u [32]byte, ok bool) {
	u = [32]byte(key)
	u[31] &= 0x7f // the sign of x
	slices.Reverse(u[:])
	y := new(big.Int).SetBytes(u[:])
	n := new(big.Int).Sub(big.NewInt(1), y)
	if n.ModInverse(n, prime) == nil {
		return u, false
	}
	n.Mul(n, y.Add(y, big.NewInt(1)))
	n.Mod(n, prime).FillBytes(u[:])
	slices.Reverse(u[:])
	return u, true
}

// A sharedBox implements env.Box. A sealed box begins with its random nonce.
type sharedBox struct {
	key   [32]byte
	owner idspace.ID
}

func (b *sharedBox) Owner() idspace.ID { return b.owner }

func (b *sharedBox) Seal(content []byte) []byte {
	out := make([]byte, nonceSize, nonceSize+box.Overhead+len(content))
	rand.Read(out) // never fails
	return box.SealAfterPrecomputation(out, content, (*[nonceSize]byte)(out), &b.key)
}

func (b *sharedBox) Open(sealed []byte) ([]byte, bool) {
	if len(sealed) < nonceSize {
		return nil, false
	}
	return box.OpenAfterPrecomputation(nil, sealed[nonceSize:], (*[nonceSize]byte)(sealed), &b.key)
}
