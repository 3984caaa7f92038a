package nodetest

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// App is the application that tests publish under.
const App tapestry.AppID = "test"

// SettleTime is the time that all nodes of a small overlay need to discover each other.
const SettleTime = 20 * time.Second

// Settled starts an overlay of count nodes on a new simulated network and waits for SettleTime. It
// must be called in a synctest bubble.
func Settled(t *testing.T, count int, opts ...tapestry.Option) []*tapestry.Node {
	t.Helper()
	return SettledOn(t, p2ptest.Config{Seed: 1}, count, opts...)
}

// SettledOn is like Settled, on a network with the given configuration.
func SettledOn(t *testing.T, cfg p2ptest.Config, count int, opts ...tapestry.Option) []*tapestry.Node {
	t.Helper()
	hosts := p2ptest.NewNet(t, cfg).Hosts(count, tapestry.HostOptions(tapestry.DefaultMaxLinks))
	nodes := Overlay(t, hosts, func(int) []tapestry.Option { return opts })
	time.Sleep(SettleTime) // bubble: virtual time of the calling test
	return nodes
}

// Start starts a node and waits until it is ready. Without seeds in opts, it founds a new overlay.
func Start(t *testing.T, h host.Host, opts ...tapestry.Option) *tapestry.Node {
	t.Helper()
	n := New(t, h, opts...)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := JoinAndWait(ctx, n); err != nil {
		t.Fatalf("%v\n%+v", err, n.Status())
	}
	return n
}

// JoinAndWait joins an overlay and waits until the node is ready.
func JoinAndWait(ctx context.Context, n *tapestry.Node, seeds ...peer.AddrInfo) error {
	if err := n.Join(ctx, seeds...); err != nil {
		return err
	}
	return n.WaitReady(ctx)
}

// WithDisk starts a settled overlay of count nodes. The first node stores its state on d; opts
// apply to the others.
func WithDisk(t *testing.T, count int, d *Disk, opts ...tapestry.Option) (hosts []host.Host, first *tapestry.Node, others []*tapestry.Node) {
	t.Helper()
	hosts = p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(count, tapestry.HostOptions(tapestry.DefaultMaxLinks))
	first = Start(t, hosts[0], tapestry.WithDatastore(d))
	for _, h := range hosts[1:] {
		seeds := tapestry.WithSeeds(Seeds(hosts[0]))
		others = append(others, Start(t, h, append(slices.Clone(opts), seeds)...))
	}
	time.Sleep(SettleTime) // bubble: virtual time of the calling test
	return hosts, first, others
}

// Greeters starts a node on each host. All join through the first, and reply to messages for the
// application "greeter".
func Greeters(t *testing.T, hosts []host.Host, opts ...tapestry.Option) (nodes []*tapestry.Node) {
	for i, h := range hosts {
		n := New(t, h, opts...)
		if err := n.Join(t.Context(), Seeds(hosts[:min(i, 1)]...)...); err != nil {
			t.Fatalf("host %d: %v", i, err)
		}
		n.Handle("greeter", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return []byte("hello"), nil }))
		nodes = append(nodes, n)
	}
	return nodes
}

// HasCondition reports whether the status of n lists a condition.
func HasCondition(n *tapestry.Node, kind string) bool {
	return slices.ContainsFunc(n.Status().Conditions, func(c tapestry.Condition) bool { return c.Kind == kind })
}
