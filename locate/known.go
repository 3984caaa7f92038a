package locate

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A query lists the replicas that the requester has verified already, and the responder confirms
// these instead of sending their records and proofs. This is only an encoding: the requester
// restores the full reply before it decides anything (docs/design/pointers.md#lookups).

// knownReplicas are the replicas that one query lists, in the order of wire.Locate.Known.
type knownReplicas []*replica

// known returns the replicas for the next query to list. A fresh lookup lists none, so that it
// counts only records that the roots have sent.
func (a *lookup) known() knownReplicas {
	if a.Fresh {
		return nil
	}
	return slices.Clone(firstN(a.found, wire.MaxFound))
}

// pack returns the fingerprints of k for the query with the given call number.
func (k knownReplicas) pack(call env.Call) (packed []byte) {
	for _, r := range k {
		packed = wire.AppendPrint(packed, fingerprint(call, r.Server, r.Sequence, r.node.Stamp()))
	}
	return packed
}

// restore replaces the confirmations in m with the replicas that they stand for. These have no
// membership proofs, which the lookup has checked before.
func (k knownReplicas) restore(m *wire.LocateReply) error {
	for _, c := range m.Confirmed {
		if int(c.Index) >= len(k) {
			return fmt.Errorf("confirmation of replica %d, but the query listed %d", c.Index, len(k))
		}
		r := k[c.Index]
		m.Replicas = append(m.Replicas, &wire.FoundReplica{
			Pointer: r.pointer, Server: r.Record, Generation: r.Sequence.Generation, Counter: r.Sequence.Counter,
			RttUs: c.RttUs, Doubted: c.Doubted, LeftS: c.LeftS,
		})
	}
	m.Confirmed = nil
	return nil
}

// confirmation returns the entry that stands for o in the reply to a query with the given call
// number and fingerprints. It returns nil if the requester needs the records.
func (o *offer) confirmation(call env.Call, known []uint64, now mono.Time) *wire.ConfirmedReplica {
	node := o.Server.Node()
	if len(known) == 0 || o.State != pointers.Live || node == nil {
		return nil
	}
	i := slices.Index(known, fingerprint(call, o.Server.ID, o.Sequence(), node.Stamp()))
	if i < 0 {
		return nil
	}
	f := o.summary(now)
	return &wire.ConfirmedReplica{Index: uint32(i), RttUs: f.RttUs, Doubted: f.Doubted, LeftS: f.LeftS}
}

// fingerprint identifies a server and the versions of its two records. It includes the random call
// number, so that no server can prepare records that collide with those of another and hide them.
func fingerprint(call env.Call, server idspace.ID, pointer pointers.Sequence, node wire.Stamp) uint64 {
	numbers := [...]uint64{uint64(call), pointer.Generation, pointer.Counter, node.Generation, node.Version}
	b := make([]byte, 0, idspace.Size+8*len(numbers))
	b = append(b, server[:]...)
	for _, n := range numbers {
		b = binary.BigEndian.AppendUint64(b, n)
	}
	sum := idspace.Hash(b)
	return binary.BigEndian.Uint64(sum[:])
}
