package locate

import (
	"errors"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// decodedReplica is what the records of a wire.FoundReplica say. Their signatures were verified
// when the message arrived.
type decodedReplica struct {
	server    idspace.ID
	node      *wire.NodeRecord
	sequence  pointers.Sequence
	withdrawn bool
}

// decode decodes the records of f, and checks that they belong to key and to this network.
func decode(cfg *Config, key pointers.Key, f *wire.FoundReplica) (o decodedReplica, err error) {
	rec, err := f.Pointer.Batch()
	if err != nil {
		return o, err
	}
	d, err := pointers.OpenSingle(cfg.Space, f.Pointer, rec, f.Under, f.Proof)
	if err != nil {
		return o, err
	}
	o = decodedReplica{server: wire.ID(d.Record.Server), sequence: pointers.SequenceOf(d.Record), withdrawn: d.Record.Withdrawn}
	if o.node, err = f.Server.Node(); err != nil {
		return o, err
	}
	switch {
	case rec.Network != cfg.Network || o.node.Network != cfg.Network:
		err = fmt.Errorf("records of networks %q and %q", rec.Network, o.node.Network)
	case d.Key() != key:
		err = errors.New("record is for another object")
	case cfg.Space.Truncate(o.node.ID()) != o.server:
		err = errors.New("node record does not belong to the server")
	}
	return o, err
}

// sequenceIn returns the sequence of a replica without a pointer.
func sequenceIn(f *wire.FoundReplica) pointers.Sequence {
	return pointers.Sequence{Generation: f.Generation, Counter: f.Counter}
}

// claimedRTT returns the RTT that the responder reports for replica f. The value is untrusted, so
// it is capped.
func claimedRTT(f *wire.FoundReplica) time.Duration {
	return time.Duration(min(f.RttUs, 2*maxSpent)) * time.Microsecond
}

// claimedTTL returns the remaining lifetime that the responder reports for replica f. The value is
// untrusted, so it is capped at lease.TTL, the longest time for which a server's proof of liveness
// is valid.
func claimedTTL(f *wire.FoundReplica) time.Duration {
	return min(time.Duration(f.LeftS)*time.Second, lease.TTL)
}

// memberIDs returns the IDs of the members of this network among records. It does not add them to
// the Directory, because a malicious node can invent any number of nodes.
func memberIDs(cfg *Config, records []*wire.SignedRecord) (ids []idspace.ID) {
	for _, r := range records {
		if node, err := r.Node(); err == nil && !node.Client && node.Network == cfg.Network {
			ids = append(ids, cfg.Space.Truncate(node.ID()))
		}
	}
	return ids
}
