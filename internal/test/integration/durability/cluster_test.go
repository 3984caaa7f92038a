package durability_test

import (
	"bytes"
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	record "github.com/libp2p/go-libp2p-record"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/aggregate"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

const (
	app                   = nodetest.App
	setApp tapestry.AppID = "set"
)

// A cluster is an overlay whose nodes have datastores, and can be added, stopped and restarted.
type cluster struct {
	t     *testing.T
	net   *p2ptest.Net
	hosts int
	opts  []tapestry.Option
	setup func(*member) // if not nil, called before each node joins
	live  []*member
}

// A member is one run of a node.
type member struct {
	*tapestry.Node
	host  host.Host
	first int            // index of the node's first host, which determines its key
	index int            // of the host in the network
	disk  *nodetest.Disk // nil if the node has no datastore
}

// withCluster runs test in parallel with other tests, in a bubble with a settled cluster.
func withCluster(t *testing.T, size int, test func(*testing.T, *cluster), opts ...tapestry.Option) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, net: p2ptest.NewNet(t, p2ptest.Config{Seed: 1}), opts: opts}
		for range size {
			c.add()
		}
		sleep(nodetest.SettleTime)
		test(t, c)
	})
}

// greatest is a validator that accepts any value, and prefers the greatest.
type greatest struct{}

func (greatest) Validate(string, []byte) error { return nil }

func (greatest) Select(_ string, values [][]byte) (int, error) {
	best := slices.MaxFunc(values, bytes.Compare)
	return slices.IndexFunc(values, func(v []byte) bool { return bytes.Equal(v, best) }), nil
}

// add starts a node with a new key and an empty disk.
func (c *cluster) add() *member { return c.start(c.net.Host(), nodetest.NewDisk(), c.seeds()) }

// restart starts a node that has stopped again, with the given disk.
func (c *cluster) restart(m *member, disk *nodetest.Disk) *member {
	return c.startAgain(m, disk, c.seeds())
}

// startAgain is like restart, with the given seeds.
func (c *cluster) startAgain(m *member, disk *nodetest.Disk, seeds []peer.AddrInfo) *member {
	again := c.start(c.net.Again(m.first), disk, seeds)
	again.first = m.first
	return again
}

func (c *cluster) seeds() (seeds []peer.AddrInfo) {
	for _, m := range c.live {
		seeds = append(seeds, *host.InfoFromHost(m.host))
	}
	return seeds
}

// start starts a node on h, the latest host of the network, and joins through the seeds.
func (c *cluster) start(h host.Host, disk *nodetest.Disk, seeds []peer.AddrInfo) *member {
	c.t.Helper()
	opts := append(slices.Clone(c.opts), tapestry.WithValidator(record.NamespacedValidator{"test": greatest{}}))
	if disk != nil {
		opts = append(opts, tapestry.WithDatastore(disk))
	}
	n, err := tapestry.New(h, opts...)
	check(c.t, err)
	c.t.Cleanup(func() { n.Close() })
	m := &member{n, h, c.hosts, c.hosts, disk}
	c.hosts++
	n.HandleMerge(setApp, aggregate.Merger[aggregate.Entries]{})
	if c.setup != nil {
		c.setup(m)
	}
	check(c.t, n.Join(within(c.t, time.Minute), seeds...))
	c.live = append(c.live, m)
	return m
}

// each calls setup for all current and future nodes.
func (c *cluster) each(setup func(*member)) {
	c.setup = setup
	for _, m := range c.live {
		setup(m)
	}
}

func (c *cluster) remove(m *member) {
	c.live = slices.DeleteFunc(slices.Clone(c.live), func(o *member) bool { return o == m })
	m.Close()
	m.host.Close()
}

// shutdown stops a node gracefully.
func (c *cluster) shutdown(m *member) {
	c.t.Helper()
	check(c.t, m.Shutdown(within(c.t, time.Minute)))
	c.remove(m)
}

// kill stops a node without notice. Its disk keeps only what it had at that moment.
func (c *cluster) kill(m *member) {
	c.net.Crash(m.index)
	if m.disk != nil {
		m.disk = m.disk.Snapshot(c.t)
	}
	c.remove(m)
}

// partition cuts all links between different groups, until heal is called.
func (c *cluster) partition(groups ...[]*member) (heal func()) {
	between := func(do func(from, to int)) {
		for i, group := range groups {
			for _, a := range group {
				for _, b := range slices.Concat(groups[i+1:]...) {
					do(a.index, b.index)
					do(b.index, a.index)
				}
			}
		}
	}
	between(c.net.Cut)
	return func() { between(c.net.Heal) }
}

func ids(members []*member) (all []tapestry.ID) {
	for _, m := range members {
		all = append(all, m.ID())
	}
	return all
}

func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func sleep(d time.Duration) {
	time.Sleep(d) // bubble: that of withCluster
}
