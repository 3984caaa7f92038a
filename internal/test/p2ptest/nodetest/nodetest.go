// Package nodetest starts small overlays of tapestry nodes for tests. The hosts come from p2ptest.
//
// Only tests may import it.
package nodetest

import (
	"testing"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry"
)

// New attaches a node to h, without joining. The node is closed when the test ends.
func New(t testing.TB, h host.Host, opts ...tapestry.Option) *tapestry.Node {
	t.Helper()
	n, err := tapestry.New(h, opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	return n
}

// Seeds returns the addresses of the hosts.
func Seeds(hosts ...host.Host) (seeds tapestry.SeedList) {
	for _, h := range hosts {
		seeds = append(seeds, *host.InfoFromHost(h))
	}
	return seeds
}

// Overlay attaches a node to each host, and has it join through the previous one. options returns
// the options of node i; it may be nil. When Overlay returns, all nodes are members. They are
// closed when the test ends.
func Overlay(t testing.TB, hosts []host.Host, options func(i int) []tapestry.Option) []*tapestry.Node {
	t.Helper()
	return joinAll(t, hosts, options, func(i int) []host.Host { return hosts[max(i-1, 0):i] })
}

// Star is like Overlay, but all nodes join through the first.
func Star(t testing.TB, hosts []host.Host, options func(i int) []tapestry.Option) []*tapestry.Node {
	t.Helper()
	return joinAll(t, hosts, options, func(i int) []host.Host { return hosts[:min(i, 1)] })
}

// OnlyAt returns an argument for Overlay or Star that gives opts to one node.
func OnlyAt(node int, opts ...tapestry.Option) func(int) []tapestry.Option {
	return func(i int) []tapestry.Option {
		if i != node {
			return nil
		}
		return opts
	}
}

func joinAll(t testing.TB, hosts []host.Host, options func(int) []tapestry.Option, seeds func(int) []host.Host) (nodes []*tapestry.Node) {
	t.Helper()
	for i, h := range hosts {
		var opts []tapestry.Option
		if options != nil {
			opts = options(i)
		}
		n := New(t, h, opts...)
		if err := JoinAndWait(t.Context(), n, Seeds(seeds(i)...)...); err != nil {
			t.Fatalf("node %d: %v", i, err)
		}
		nodes = append(nodes, n)
	}
	return nodes
}
