package records

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"math"
	"slices"
	"sync"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/multiformats/go-multiaddr"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Self is this node's own record. Every change increments its version and signs it again.
type Self struct {
	key crypto.PrivKey

	mu     sync.Mutex
	addrs  []multiaddr.Multiaddr // the record has as many of them as fit
	record *wire.NodeRecord
	signed *wire.SignedRecord
}

// NewSelf takes ownership of record. The first call of SetAddrs signs it.
func NewSelf(key crypto.PrivKey, record *wire.NodeRecord) *Self {
	record.Features = uint64(wire.Features)
	return &Self{key: key, record: record}
}

// SetAddrs updates the record's addresses, and reports whether they have changed. It keeps the
// first wire.MaxAddrs, or fewer if the record would be too large.
func (o *Self) SetAddrs(ranked []multiaddr.Multiaddr) (changed bool, err error) {
	ranked = slices.Clone(ranked[:min(len(ranked), wire.MaxAddrs)])
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.signed != nil && slices.EqualFunc(ranked, o.addrs, multiaddr.Multiaddr.Equal) {
		return false, nil
	}
	o.addrs = ranked
	return true, o.sign()
}

// update modifies the record and signs it as the next version.
func (o *Self) update(alter func(r *wire.NodeRecord)) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	alter(o.record)
	return o.sign()
}

// SetRouters sets the members through which this client can be reached.
func (o *Self) SetRouters(ids []idspace.ID) error {
	return o.update(func(r *wire.NodeRecord) { r.Routers = wire.PackIDs(ids) })
}

// SetStoreApps sets the applications in which the node has stores.
func (o *Self) SetStoreApps(apps []string) error {
	return o.update(func(r *wire.NodeRecord) { r.StoreApps = wire.PackStoreApps(apps...) })
}

// SetTrusts sets the keys whose roster the node enforces, and reports whether they have changed.
func (o *Self) SetTrusts(prefixes []byte) (changed bool, _ error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if bytes.Equal(o.record.Trusts, prefixes) {
		return false, nil
	}
	o.record.Trusts = prefixes
	return true, o.sign()
}

// SetWeightOffset sets the node's weight, and reports whether it has changed.
func (o *Self) SetWeightOffset(offset int32) (changed bool, _ error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.record.WeightOffset == offset {
		return false, nil
	}
	o.record.WeightOffset = offset
	return true, o.sign()
}

// Weight returns the node's weight.
func (o *Self) Weight() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.record.Weight()
}

// SetCertificate replaces the admission certificate.
func (o *Self) SetCertificate(c *wire.SignedRecord) error {
	return o.update(func(r *wire.NodeRecord) { r.Admission = c })
}

// SetProofs replaces the proofs of the overlay's secrets.
func (o *Self) SetProofs(proofs []byte) error {
	return o.update(func(r *wire.NodeRecord) { r.Proofs = proofs })
}

// SetGeneration sets the generation and restarts the version count.
func (o *Self) SetGeneration(generation uint64) error {
	return o.update(func(r *wire.NodeRecord) { r.Generation, r.Version = generation, 0 })
}

// RenewLease starts a new lease and returns its token chain.
func (o *Self) RenewLease() (*lease.Chain, error) {
	chain, anchor := NewLease()
	return chain, o.update(func(r *wire.NodeRecord) { r.Lease = anchor })
}

// Restart changes the record as if the node had restarted as a client or as a member. The
// generation rises to at least the given one, the routers are cleared and a new lease starts.
// Restart returns the token chain of that lease.
func (o *Self) Restart(generation uint64, client, interim bool) (*lease.Chain, error) {
	chain, anchor := NewLease()
	return chain, o.update(func(r *wire.NodeRecord) {
		r.Generation, r.Version = max(generation, r.Generation+1), 0
		r.Client, r.Interim, r.Routers, r.Lease = client, interim, nil, anchor
	})
}

// IsClient reports whether the record describes a client rather than a member.
func (o *Self) IsClient() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.record.Client
}

// IsInterim reports whether the record describes an interim member.
func (o *Self) IsInterim() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.record.Interim
}

// EndInterim turns an interim member into a regular one.
func (o *Self) EndInterim() error { return o.update(func(r *wire.NodeRecord) { r.Interim = false }) }

// Stamp returns the record's generation and version.
func (o *Self) Stamp() wire.Stamp {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.record.Stamp()
}

// HiddenBy reports whether a peer that has r, a record with this node's key, would keep it in place
// of the current record. Only another run can have signed such a record.
func (o *Self) HiddenBy(r *wire.NodeRecord) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return !o.record.Newer(r) && !proto.Equal(o.record, r)
}

// Credentials returns this node's certificate and proofs.
func (o *Self) Credentials() Credentials {
	o.mu.Lock()
	defer o.mu.Unlock()
	return CredentialsOf(o.record)
}

// sign increments the version and signs the record. The caller must hold the lock.
func (o *Self) sign() error {
	o.record.Version++
	o.setAddrs(math.MaxInt)
	for {
		if err := o.seal(); err != nil {
			return err
		}
		excess := o.signed.Size() - wire.MaxRecord
		if excess <= 0 || len(o.record.Addrs) == 0 {
			return nil
		}
		o.setAddrs(proto.Size(o.record) - excess)
	}
}

// setAddrs gives the record as many addresses as keep its encoding within size bytes.
func (o *Self) setAddrs(size int) {
	for count := len(o.addrs); count >= 0; count-- {
		o.record.Addrs = nil
		for _, a := range addrs.Truncate(o.addrs, count) {
			o.record.Addrs = append(o.record.Addrs, a.Bytes())
		}
		if proto.Size(o.record) <= size {
			return
		}
	}
}

func (o *Self) seal() error {
	sent := proto.CloneOf(o.record)
	sent.Peer = nil // Receivers derive the peer ID from the public key.
	payload, err := proto.MarshalOptions{Deterministic: true}.Marshal(sent)
	if err != nil {
		return err
	}
	o.signed, err = Sign(wire.NodeKind, payload, o.key)
	return err
}

// Signed returns the current signed record.
func (o *Self) Signed() *wire.SignedRecord {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.signed
}

// Hello returns the first frame of a stream to a peer. known is the version of the peer's record
// that this node has, and has is the version of this node's record that the peer has. The frame
// omits the record if the peer's copy is current.
func (o *Self) Hello(version uint32, known, has wire.Stamp) *wire.Hello {
	o.mu.Lock()
	defer o.mu.Unlock()
	h := &wire.Hello{
		Version: version, Features: o.record.Features, Network: o.record.Network,
		KnownGeneration: known.Generation, KnownVersion: known.Version,
	}
	if has != o.record.Stamp() {
		h.Record = o.signed
	}
	return h
}

// NewLease returns a chain of lease tokens derived from a random secret, and the chain's anchor
// for the node record.
func NewLease() (chain *lease.Chain, anchor []byte) {
	var secret [32]byte
	rand.Read(secret[:]) // never fails
	var words [4]uint64
	for i := range words {
		words[i] = binary.BigEndian.Uint64(secret[8*i:])
	}
	chain = lease.New(words)
	a := chain.Anchor()
	return chain, a[:]
}
