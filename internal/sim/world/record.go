package world

import (
	"bytes"
	"crypto/sha256"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// newRecord makes the host's current record for a key, and returns its lease.
func (h *Host) newRecord(key []byte) *lease.Chain {
	w := h.world
	chain := lease.New([4]uint64{w.cfg.Seed, uint64(h.number), h.generation})
	anchor := chain.Anchor()
	payload, err := proto.Marshal(&wire.NodeRecord{
		Network: w.cfg.Network, Generation: h.generation, Version: h.version, Lease: anchor[:], Features: uint64(wire.Features),
		Addrs:  [][]byte{{4, 10, byte(h.place >> 16), byte(h.place >> 8), byte(h.place), 0x91, 2, 0x10, 0x40, 0xcc, 3}},
		Client: h.Role() == recovery.Client, Interim: h.Role() == recovery.Interim,
	})
	if err != nil {
		panic(fmt.Sprintf("world: the record of %s: %v", h, err))
	}
	h.record = sealed(wire.NodeKind, payload, key)
	w.records[string(key)] = h.record
	if w.Hooks.Recorded != nil {
		w.Hooks.Recorded(h, wire.Stamp{Generation: h.generation, Version: h.version})
	}
	return chain
}

// renewRecord gives the node a new record, which precedes its next message to each peer.
func (h *Host) renewRecord() {
	chain := h.newRecord(h.record.PublicKey)
	for c := range h.conns.All() {
		c.helloPending, c.hasOurRecord = c.open, false
	}
	h.local(&env.SelfChanged{Record: h.record, Lease: chain})
}

// RenewRecord gives the node a new version of its record, as after a change of address.
func (h *Host) RenewRecord() {
	h.version++
	h.renewRecord()
}

// same interns a decoded node record: it returns the world's shared copy if that equals r. Without
// interning, the hosts' copies of each other's records would take most of the memory. Similarly,
// internal/p2p caches verified records and does not verify them again.
func (w *World) same(r *wire.SignedRecord) *wire.SignedRecord {
	if own := w.records[string(r.PublicKey)]; own != nil && bytes.Equal(own.Payload, r.Payload) {
		return own
	}
	return r
}

// zeros is the placeholder signature of all simulated records.
var zeros = make([]byte, 64)

func sealed(kind wire.RecordKind, payload, signer []byte) *wire.SignedRecord {
	return &wire.SignedRecord{PublicKey: signer, PayloadType: []byte(kind), Payload: payload, Signature: zeros}
}

// publicKey derives a fake public key for a host. The key is as long as a libp2p Ed25519 key, so
// that message sizes are realistic.
func publicKey(seed uint64, number int32) []byte {
	key := sha256.Sum256(fmt.Appendf(nil, "sim-%d-%d", seed, number))
	return append([]byte{8, 1, 0x12, 0x20}, key[:]...)
}

// Sign returns a record with an all-zero signature.
func (h *Host) Sign(kind wire.RecordKind, payload []byte) *wire.SignedRecord {
	return sealed(kind, payload, h.record.PublicKey)
}
