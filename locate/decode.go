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

// decodedReplica holds the decoded records of a wire.FoundReplica. Their signatures were verified
// when the message arrived.
type decodedReplica struct {
	pointers.Deposit // only the records and the membership proof are set
	node             *wire.NodeRecord
}

func (o decodedReplica) server() idspace.ID { return wire.ID(o.Record.Server) }

// decode decodes the records of f, and checks that they belong to key and to this network.
func decode(cfg *Config, key pointers.Key, f *wire.FoundReplica) (o decodedReplica, err error) {
	rec, err := f.Pointer.Batch()
	if err != nil {
		return o, err
	}
	if o.Deposit, err = pointers.OpenSingle(cfg.Space, f.Pointer, rec, f.Under, f.Proof); err != nil {
		return o, err
	}
	if o.node, err = f.Server.Node(); err != nil {
		return o, err
	}
	switch {
	case rec.Network != cfg.Network || o.node.Network != cfg.Network:
		err = fmt.Errorf("records of networks %q and %q", rec.Network, o.node.Network)
	case o.Key() != key:
		err = errors.New("record is for another object")
	case cfg.Space.Truncate(o.node.ID()) != o.server():
		err = errors.New("node record does not belong to the server")
	}
	return o, err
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
