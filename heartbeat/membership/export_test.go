package membership

import (
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// RecordOf returns a signed record of the named test node. Unlike envtest.Node, it omits the lease.
// This package never reads leases, and computing their hash chains would take most of the time in
// tests with many nodes.
func RecordOf(name string) *wire.SignedRecord {
	return envtest.Seal(wire.NodeKind, name, &wire.NodeRecord{
		Network: envtest.Network, Peer: []byte(name), Generation: 1, Version: 1,
	})
}
