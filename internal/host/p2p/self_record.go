package p2p

import (
	"bytes"
	"slices"
	"sync"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/multiformats/go-multiaddr"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// selfRecord is this node's own record. Each change gives it a higher version.
type selfRecord struct {
	key crypto.PrivKey

	mu     sync.Mutex
	record *wire.NodeRecord
	signed *wire.SignedRecord
}

func newSelfRecord(key crypto.PrivKey, record *wire.NodeRecord) *selfRecord {
	record.Features = uint64(wire.Features)
	return &selfRecord{key: key, record: record}
}

// setAddrs signs the record anew if it has other addresses.
func (o *selfRecord) setAddrs(addrs []multiaddr.Multiaddr) (changed bool, err error) {
	var raw [][]byte
	for _, a := range bestAddrs(addrs, wire.MaxAddrs) {
		raw = append(raw, a.Bytes())
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.signed != nil && slices.EqualFunc(raw, o.record.Addrs, bytes.Equal) {
		return false, nil
	}
	o.record.Addrs = raw
	return true, o.sign()
}

// change alters the record and signs it as its next version.
func (o *selfRecord) change(alter func(r *wire.NodeRecord)) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	alter(o.record)
	return o.sign()
}

func anchorOf(c *lease.Chain) []byte {
	anchor := c.Anchor()
	return anchor[:]
}

// stamp returns the record's generation and version.
func (o *selfRecord) stamp() wire.Stamp {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.record.Stamp()
}

// admission returns this node's certificate, or nil.
func (o *selfRecord) admission() *wire.SignedRecord {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.record.Admission
}

// mode returns Client or Server, whichever the record says.
func (o *selfRecord) mode() Mode {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.record.Client {
		return Client
	}
	return Server
}

// sign signs the record as its next version. The caller holds the lock.
func (o *selfRecord) sign() error {
	o.record.Version++
	said := proto.CloneOf(o.record)
	said.Peer = nil // others derive it from the key
	payload, err := proto.MarshalOptions{Deterministic: true}.Marshal(said)
	if err != nil {
		return err
	}
	o.signed, err = signRecord(wire.NodeKind, payload, o.key)
	return err
}

// current returns the signed record at present.
func (o *selfRecord) current() *wire.SignedRecord {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.signed
}

// hello makes the first frame of a stream to a peer. known is the version of the peer's record
// that this node has. has is the version of this node's record that the peer has: if it is the
// present one, the hello leaves the record out.
func (o *selfRecord) hello(known, has wire.Stamp) *wire.Hello {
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
