package nodetest

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// A Cluster is an overlay whose nodes can be added, killed and restarted with any disk and seeds.
// It must be used in a synctest bubble.
type Cluster struct {
	Net  *p2ptest.Net
	Live []*Member // oldest first; a test may range over it while it adds or stops members

	HostOptions []libp2p.Option // for the hosts of future members

	t     *testing.T
	hosts int
	opts  []tapestry.Option
	setup []func(*Member)
}

// A Member is one run of a node.
type Member struct {
	*tapestry.Node
	Host  host.Host
	Index int   // of the host in the network
	Disk  *Disk // nil if the node has no datastore
	key   int   // index of the node's first host, which determines its key
}

// NewCluster returns a cluster without members. opts apply to every node.
func NewCluster(t *testing.T, opts ...tapestry.Option) *Cluster {
	return NewClusterOn(t, p2ptest.Config{Seed: 1}, opts...)
}

// NewClusterOn is like NewCluster, on the given network.
func NewClusterOn(t *testing.T, cfg p2ptest.Config, opts ...tapestry.Option) *Cluster {
	return &Cluster{t: t, Net: p2ptest.NewNet(t, cfg), opts: opts}
}

// BeforeJoin calls setup for each future member, before it joins.
func (c *Cluster) BeforeJoin(setup func(*Member)) { c.setup = append(c.setup, setup) }

// Each calls setup for all current and future members.
func (c *Cluster) Each(setup func(*Member)) {
	c.BeforeJoin(setup)
	for _, m := range c.Live {
		setup(m)
	}
}

// Add starts a node with a new key and an empty disk. It joins through all live members.
func (c *Cluster) Add() *Member { return c.start(c.hosts, NewDisk(), c.Live) }

// AddDiskless is like Add, without a datastore.
func (c *Cluster) AddDiskless() *Member { return c.start(c.hosts, nil, c.Live) }

// Restart starts a stopped node at a new address, with the given disk, which may be nil.
func (c *Cluster) Restart(m *Member, disk *Disk) *Member { return c.start(m.key, disk, c.Live) }

// RestartWithoutSeeds is like Restart, but the node knows only the peers on its disk.
func (c *Cluster) RestartWithoutSeeds(m *Member, disk *Disk) *Member {
	return c.start(m.key, disk, nil)
}

func (c *Cluster) start(key int, disk *Disk, seeds []*Member) *Member {
	opts := slices.Clone(c.opts)
	if disk != nil {
		opts = append(opts, tapestry.WithDatastore(disk))
	}
	h := c.Net.Again(key, c.HostOptions...)
	m := &Member{Node: New(c.t, h, opts...), Host: h, Index: c.hosts, Disk: disk, key: key}
	c.hosts++
	for _, setup := range c.setup {
		setup(m)
	}
	var addrs []peer.AddrInfo
	for _, seed := range seeds {
		addrs = append(addrs, *host.InfoFromHost(seed.Host))
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	if err := m.Join(ctx, addrs...); err != nil {
		c.t.Fatalf("join of node %d: %v", m.Index, err)
	}
	c.Live = append(c.Live, m)
	return m
}

// Remove closes a node and its host.
func (c *Cluster) Remove(m *Member) {
	c.Live = slices.DeleteFunc(slices.Clone(c.Live), func(o *Member) bool { return o == m })
	m.Close()
	m.Host.Close()
}

// Shutdown stops a node gracefully.
func (c *Cluster) Shutdown(m *Member) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	if err := m.Shutdown(ctx); err != nil {
		c.t.Fatalf("shutdown of node %d: %v", m.Index, err)
	}
	c.Remove(m)
}

// Kill stops a node without notice. Its disk keeps only what it had at that moment.
func (c *Cluster) Kill(m *Member) {
	c.Net.Crash(m.Index)
	if m.Disk != nil {
		m.Disk = m.Disk.Snapshot(c.t)
	}
	c.Remove(m)
}

// Partition moves the members to a network of their own, until Net.HealPartitions.
func (c *Cluster) Partition(members ...*Member) {
	var hosts []int
	for _, m := range members {
		hosts = append(hosts, m.Index)
	}
	c.Net.Partition(hosts...)
}
