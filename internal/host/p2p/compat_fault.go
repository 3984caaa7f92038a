package p2p

import (
	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// downgrade gives f a reset code that the owner of a record understands, and returns f. Releases up
// to 0.2.0 lack the code for a missing secret.
func (f *fault) downgrade(record *wire.NodeRecord) *fault {
	if f.reason == faultNoSecret && !record.Understands(wire.SharedSecrets) {
		f.code = network.StreamGated
	}
	return f
}
