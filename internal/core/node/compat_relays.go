package node

import (
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Releases up to 0.6.0 need this file: they would take a relayed multicast for a direct one.

// supportsRelaying reports whether node id may relay a multicast, or be sent a relayed one.
func (n multicastMembers) supportsRelaying(id idspace.ID) bool {
	return n.membership.Features(id)&wire.RelayedMulticasts != 0
}
