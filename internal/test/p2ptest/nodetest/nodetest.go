// Package nodetest starts small overlays of tapestry nodes for tests. The hosts come from p2ptest.
//
// Only tests may import it.
package nodetest

import (
	"testing"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
)

// Overlay attaches a node to each host, and has it join through the previous one. options returns
// the options of node i; it may be nil. When Overlay returns, all nodes are members. They are
// closed when the test ends.
func Overlay(t testing.TB, hosts []host.Host, options func(i int) []tapestry.Option) []*tapestry.Node {
	t.Helper()
	var nodes []*tapestry.Node
	var seeds []peer.AddrInfo
	for i, h := range hosts {
		var opts []tapestry.Option
		if options != nil {
			opts = options(i)
		}
		n, err := tapestry.New(h, opts...)
		if err != nil {
			t.Fatalf("node %d: %v", i, err)
		}
		t.Cleanup(func() { n.Close() })
		if err := n.Join(t.Context(), seeds...); err != nil {
			t.Fatalf("node %d: %v", i, err)
		}
		if err := n.WaitReady(t.Context()); err != nil {
			t.Fatalf("node %d: %v", i, err)
		}
		seeds, nodes = []peer.AddrInfo{*host.InfoFromHost(h)}, append(nodes, n)
	}
	return nodes
}
