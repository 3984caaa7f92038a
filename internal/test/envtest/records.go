package envtest

import (
	"slices"
	"sync"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"google.golang.org/protobuf/proto"
)

// Network is the name of the overlay in tests.
const Network = "test"

// Seal wraps record in a signed envelope of the node named by. The signature is all zeros.
func Seal(kind wire.RecordKind, by string, record proto.Message) *wire.SignedRecord {
	payload, err := proto.MarshalOptions{Deterministic: true}.Marshal(record)
	if err != nil {
		panic(err)
	}
	return &wire.SignedRecord{PublicKey: []byte(by), PayloadType: []byte(kind), Payload: payload, Signature: make([]byte, 64)}
}

// Node returns the signed node record of the named node, with the given version.
func Node(name string, version uint64) *wire.SignedRecord {
	anchor := Lease(name).Anchor()
	return Seal(wire.NodeKind, name, &wire.NodeRecord{
		Network: Network, Peer: []byte(name), Generation: 1, Version: version, Lease: anchor[:],
	})
}

var leases sync.Map // maps node names to *lease.Chain

// Lease returns the lease of the named node.
func Lease(name string) *lease.Chain {
	c, known := leases.Load(name)
	if !known {
		seed := [4]uint64{uint64(len(name))}
		for i, b := range []byte(name) {
			seed[i%4] = 31*seed[i%4] + uint64(b)
		}
		c, _ = leases.LoadOrStore(name, lease.New(seed))
	}
	return c.(*lease.Chain)
}

// Pulse returns the lease token with the given index from the named node's lease.
func Pulse(name string, index uint32) *wire.Pulse {
	token := Lease(name).Token(index)
	return &wire.Pulse{Index: index, Token: token[:]}
}

// UnprovableBatch converts a single-object record into the header of a two-object batch, for which
// no valid proofs exist.
func UnprovableBatch(one *wire.BatchRecord) *wire.BatchRecord {
	many := proto.CloneOf(one)
	many.Guid, many.Count, many.Roots = nil, 2, make([]byte, 4*20)
	return many
}

// Batch converts a single-object record into the header of a valid batch of that object and six
// others. proof proves the object's membership under the given salt.
func Batch(one *wire.BatchRecord, salt, roots int) (header *wire.BatchRecord, proof []byte) {
	guids := []idspace.ID{idspace.ID(one.Guid)}
	for i := range 6 {
		guids = append(guids, idspace.Hash([]byte{byte(i)}))
	}
	part, err := batch.Build(idspace.Hex, guids, roots)
	if err != nil {
		panic(err)
	}
	header = proto.CloneOf(one)
	part.Commit(header)
	return header, Proof(part.Compact()[salt], guids[0])
}

// Proof returns the proof that the given objects are members of a batch.
func Proof(run *batch.CompactList, guids ...idspace.ID) []byte {
	var places []int32
	for i := range run.Len() {
		if guid, ok := run.GUID(i); ok && slices.Contains(guids, guid) {
			places = append(places, int32(i))
		}
	}
	return run.Prove(places)
}

// Pointer returns p signed by the server named by. It defaults p.Network to Network.
func Pointer(by string, p *wire.BatchRecord) *wire.SignedRecord {
	if p.Network == "" {
		p.Network = Network
	}
	return Seal(wire.BatchKind, by, p)
}
