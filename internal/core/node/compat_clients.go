package node

import (
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Releases up to 0.2.0 need this file: their clients would send a multicast back into the overlay.

// acceptsMulticasts reports whether client id may be sent a copy of a multicast.
func (n multicastClients) acceptsMulticasts(id idspace.ID) bool {
	return n.membership.Features(id)&wire.ClientMulticasts != 0
}
