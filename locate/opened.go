package locate

import (
	"errors"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// opened is a replica with its records decoded. Their signatures were checked when the message
// arrived.
type opened struct {
	pointers.Deposit // only the records and the proof that they are about the object
	node             *wire.NodeRecord
}

func (o opened) server() idspace.ID { return wire.ID(o.Record.Server) }

// open decodes the records of a replica. They must be about key, and of this network.
func (l *Locator) open(key pointers.Key, f *wire.FoundReplica) (o opened, err error) {
	rec, err := f.Pointer.Batch()
	if err != nil {
		return o, err
	}
	if o.Deposit, err = pointers.OpenSingle(l.cfg.Space, f.Pointer, rec, f.Under, f.Proof); err != nil {
		return o, err
	}
	if o.node, err = f.Server.Node(); err != nil {
		return o, err
	}
	switch {
	case rec.Network != l.cfg.Network || o.node.Network != l.cfg.Network:
		err = fmt.Errorf("records of networks %q and %q", rec.Network, o.node.Network)
	case o.Key() != key:
		err = errors.New("not what was asked for")
	case l.cfg.Space.Truncate(o.node.ID()) != o.server():
		err = errors.New("the node record is not the server's")
	}
	return o, err
}

// trip is the round trip that an answer claims for a replica.
func trip(f *wire.FoundReplica) time.Duration {
	return time.Duration(min(f.RttUs, 2*maxSpent)) * time.Microsecond
}

// left is how long a replica counts, by the answer, but no longer than a token lasts.
func left(f *wire.FoundReplica) time.Duration {
	return min(time.Duration(f.LeftS)*time.Second, lease.Life)
}
