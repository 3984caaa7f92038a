package join_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// cluster is a set of hosts that list each other as seeds.
type cluster struct {
	net    *p2ptest.Net
	stores []datastore.Batching
	nodes  []*tapestry.Node
}

// start starts a node on each host. The joins begin 137 ms apart.
func (c *cluster) start(t *testing.T, hosts []host.Host) {
	t.Helper()
	var all sync.WaitGroup
	for i, h := range hosts {
		n, err := tapestry.New(h, tapestry.WithDatastore(c.stores[i]))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { n.Close() })
		n.Handle("greeter", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return []byte("hello"), nil }))
		c.nodes[i] = n
		var others []peer.AddrInfo
		for k, o := range hosts {
			if k != i {
				others = append(others, *host.InfoFromHost(o))
			}
		}
		all.Go(func() {
			time.Sleep(time.Duration(i) * 137 * time.Millisecond) // bubble: virtual time of the calling test
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			if err := n.Join(ctx, others...); err != nil {
				t.Errorf("host %d: %v", i, err)
			}
		})
	}
	all.Wait()
}

// All hosts of a cluster start at about the same time, so none of the seeds is a member yet. This
// happens twice: when the cluster is new, and after a power failure.
func TestJoinClusterColdStart(t *testing.T) {
	t.Parallel()
	for _, size := range []int{2, 5, 9, 16}[:sizetest.Of(3, 4, 4)] {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := cluster{p2ptest.NewNet(t, p2ptest.Config{Seed: 1}), make([]datastore.Batching, size), make([]*tapestry.Node, size)}
				for i := range c.stores {
					c.stores[i] = dssync.MutexWrap(datastore.NewMapDatastore())
				}
				hosts := c.net.Hosts(size)
				c.start(t, hosts)
				object := func(i int) tapestry.GUID { return tapestry.GUIDFromBytes(fmt.Appendf(nil, "object %d", i)) }
				for i, n := range c.nodes {
					if err := n.PublishObject(t.Context(), object(i), "greeter"); err != nil {
						t.Errorf("host %d: %v", i, err)
					}
				}
				time.Sleep(time.Minute)
				for i := range hosts {
					c.net.Crash(i)
				}
				again := make([]host.Host, size)
				for i := range hosts {
					c.nodes[i].Close()
					hosts[i].Close()
					again[i] = c.net.Again(i)
				}
				c.start(t, again)
				time.Sleep(10 * time.Second)
				for i := range c.nodes {
					for k, from := range c.nodes {
						if _, err := from.RouteToObject(t.Context(), object(i), "greeter", nil); err != nil {
							t.Errorf("from host %d to the object of %d: %v", k, i, err)
						}
					}
				}
			})
		})
	}
}

// A node leaves and restarts at another address, as in a rolling update. It must rejoin within two
// seconds, although other nodes may still be dialing its old address.
func TestRejoinAtNewAddressAfterLeave(t *testing.T) {
	t.Parallel()
	for seed := range sizetest.Of[uint64](6, 12, 24) {
		synctest.Test(t, func(t *testing.T) {
			net := p2ptest.NewNet(t, p2ptest.Config{Seed: seed + 1})
			hosts := net.Hosts(6)
			nodes := nodetest.Greeters(t, hosts)
			nodetest.CheckAllReachable(t, nodes)
			time.Sleep(30 * time.Second)
			if err := nodes[0].Leave(t.Context()); err != nil {
				t.Error(err)
			}
			nodes[0].Close()
			hosts[0].Close()
			time.Sleep(5 * time.Second)
			n, err := tapestry.New(net.Again(0))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { n.Close() })
			var others []peer.AddrInfo
			for _, h := range hosts[1:] {
				others = append(others, *host.InfoFromHost(h))
			}
			began := time.Now()
			if err := n.Join(t.Context(), others...); err != nil {
				t.Error(err)
			}
			if took := time.Since(began); took > 2*time.Second {
				t.Errorf("seed %d: a member after %v", seed+1, took)
			}
		})
	}
}
