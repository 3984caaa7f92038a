package env

import (
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// The local messages that only package placement receives.

// HandOver is sent by membership to ask placement to transfer pointers to the node To: every
// pointer whose next hop is To. If To is zero, this node is leaving, and each pointer goes to the
// node that replaces this one on the pointer's path. Placement responds with HandedOver.
type HandOver struct {
	To         idspace.ID
	Generation uint64 // generation of To's record
}

func (*HandOver) local() {}
