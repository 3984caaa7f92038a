package demo

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/sync/errgroup"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/hostconfig"
)

// maxLinks is each node's link limit, the same as in production.
const maxLinks = tapestry.DefaultMaxLinks

// cluster is the set of nodes of a running demo.
type cluster struct {
	cfg      Config
	rand     *rand.Rand
	net      *network
	nodes    []*member
	pinger   pinger
	slowdown float64 // at least 1; see usualConnectTime

	mu   sync.Mutex // serializes calls of Progress
	done int        // completed items of the current stage
}

// member is one host with its node and its files.
type member struct {
	name    string
	city    city
	socket  *socket
	host    host.Host
	node    *tapestry.Node
	index   content.Shelf
	dead    atomic.Bool
	closing sync.WaitGroup
}

// object is a file with the nodes that serve it.
type object struct {
	name    string
	item    content.Item
	servers []*member
}

// onServers publishes or unpublishes o on all of its servers concurrently.
func (s *cluster) onServers(ctx context.Context, o object, op func(*tapestry.Node, context.Context, tapestry.GUID, tapestry.AppID) error) error {
	var all errgroup.Group
	for _, m := range o.servers {
		all.Go(func() error {
			return s.retry(ctx, func(ctx context.Context) error { return op(m.node, ctx, o.item.GUID, content.App) })
		})
	}
	return all.Wait()
}

// newCluster returns a cluster without nodes. The caller must close it.
func newCluster(cfg Config) *cluster {
	cfg.Timeout = cmp.Or(cfg.Timeout, defaultTimeout)
	return &cluster{cfg: cfg, rand: rand.New(rand.NewPCG(cfg.Seed, 0)), net: newNetwork(), pinger: pinger{lowest: map[[2]*member]time.Duration{}}}
}

// start starts the hosts and joins them into one overlay. All but the first join concurrently,
// because a join takes many round trips.
func (s *cluster) start(ctx context.Context) error {
	for i := range s.cfg.Nodes {
		m, err := s.newMember(i)
		if err != nil {
			return fmt.Errorf("host %d of %d: %w", i+1, s.cfg.Nodes, err)
		}
		s.nodes = append(s.nodes, m)
	}
	join := func(ctx context.Context, i int, seeds ...peer.AddrInfo) error {
		if err := s.join(ctx, s.nodes[i], seeds); err != nil {
			return fmt.Errorf("node %d of %d: %w", i+1, s.cfg.Nodes, err)
		}
		s.advance("joining", 1, s.cfg.Nodes)
		return nil
	}
	if err := join(ctx, 0); err != nil {
		return err
	}
	began := time.Now()
	s.connect(ctx)
	s.slowdown = max(1, float64(time.Since(began))/float64(usualConnectTime))
	joins, joining := errgroup.WithContext(ctx)
	joins.SetLimit(len(cities))
	for i := 1; i < len(s.nodes) && job.Sleep(joining, s.interval(1)); i++ {
		joins.Go(func() error { return join(joining, i, s.nodes[0].address()) })
	}
	return cmp.Or(joins.Wait(), ctx.Err())
}

// maxDials limits concurrent handshakes, so that each ends within the dial timeout on a busy
// machine.
const maxDials = 140

// connect connects the first host of each city to all others. Otherwise their handshakes would keep
// the CPU busy while the joining nodes measure their links; see paceInterval.
func (s *cluster) connect(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
	defer cancel()
	var dials errgroup.Group
	dials.SetLimit(maxDials)
	for i, from := range s.nodes[:min(len(s.nodes), len(cities))] {
		for _, to := range s.nodes[:i] {
			dials.Go(func() error { return from.host.Connect(ctx, to.address()) })
		}
	}
	_ = dials.Wait() // The nodes dial again if they need to.
}

// join joins m to the overlay and waits until it is ready.
func (s *cluster) join(ctx context.Context, m *member, seeds []peer.AddrInfo) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
	defer cancel()
	err := m.node.Join(ctx, seeds...)
	for errors.Is(err, tapestry.ErrNoRoute) && job.Sleep(ctx, retryDelay) { // the seed may have been too busy
		err = m.node.Join(ctx, seeds...)
	}
	if err != nil {
		return err
	}
	return m.node.WaitReady(ctx)
}

// newMember starts the host and the node with index i.
func (s *cluster) newMember(i int) (*member, error) {
	var seed [32]byte
	binary.BigEndian.PutUint64(seed[:], s.rand.Uint64())
	key, _, err := crypto.GenerateEd25519Key(rand.NewChaCha8(seed))
	if err != nil {
		return nil, err
	}
	m := &member{name: nameOf(i), city: cityOf(i), socket: s.net.listen(i)}
	m.host, err = libp2p.New(libp2p.Identity(key), m.socket.transport(), tapestry.HostOptions(maxLinks), hostconfig.Dedicated, libp2p.DisableRelay(), libp2p.DisableMetrics())
	if err != nil {
		return nil, err
	}
	n, err := tapestry.New(m.host, tapestry.WithNetwork("demo"), tapestry.WithMaxLinks(maxLinks), tapestry.WithZone(m.city.zone), tapestry.WithoutPortMapping())
	if err != nil {
		m.host.Close()
		return nil, err
	}
	m.node = n
	n.Handle(content.App, &content.Server{Node: n.ID(), Shelf: &m.index})
	return m, nil
}

func (m *member) address() peer.AddrInfo { return *host.InfoFromHost(m.host) }

// assign places each file on Replicas servers: the first file, which the demo features, on the
// first nodes, and the others on random ones.
func (s *cluster) assign(items []content.Item) []object {
	var all []object
	for i, item := range items {
		servers := s.nodes
		if i > 0 {
			servers = s.shuffled()
		}
		o := object{item.Name, item, servers[:s.cfg.Replicas]}
		for _, m := range o.servers {
			m.index.Put(item)
		}
		all = append(all, o)
	}
	return all
}

// shuffled returns the live nodes in random order.
func (s *cluster) shuffled() []*member {
	all := living(s.nodes)
	s.rand.Shuffle(len(all), func(a, b int) { all[a], all[b] = all[b], all[a] })
	return all
}

// member returns the node with the given ID, or nil.
func (s *cluster) member(id tapestry.ID) *member {
	if i := slices.IndexFunc(s.nodes, func(m *member) bool { return m.node.ID() == id }); i >= 0 {
		return s.nodes[i]
	}
	return nil
}

// publish publishes each node's files and returns the failures.
func (s *cluster) publish(ctx context.Context, objects []object) (failures []string) {
	of := map[*member][]tapestry.GUID{}
	for _, o := range objects {
		for _, m := range o.servers {
			of[m] = append(of[m], o.item.GUID)
		}
	}
	total := len(objects) * s.cfg.Replicas
	s.done = 0
	paced(s.nodes, s.interval(len(s.nodes)), func(m *member) {
		var report tapestry.PublishReport
		err := s.retry(ctx, func(ctx context.Context) (err error) {
			report, err = m.node.PublishObjects(ctx, content.App, slices.Values(of[m]))
			return err
		})
		s.advance("publishing", len(of[m]), total)
		if err != nil {
			s.mu.Lock()
			defer s.mu.Unlock()
			failures = append(failures, fmt.Sprintf("%s published %d of %d: %v", m.name, report.Placed, len(of[m]), err))
		}
	})
	return failures
}

// crash stops the node as a power failure would: its peers are not notified, and must detect the
// failure by timeouts.
func (m *member) crash() {
	if m.dead.Swap(true) {
		return
	}
	m.socket.unplugged.Store(true)
	m.closing.Go(func() { // in the background, so that a failover is timed from the crash
		_ = m.node.Close()
		_ = m.host.Close()
		_ = m.socket.Close() // the router must not wait for it to read
	})
}

func living(nodes []*member) []*member {
	return slices.DeleteFunc(slices.Clone(nodes), func(m *member) bool { return m.dead.Load() })
}

// without returns a copy of nodes that lacks the excluded ones.
func without(nodes, excluded []*member) []*member {
	return slices.DeleteFunc(slices.Clone(nodes), func(m *member) bool { return slices.Contains(excluded, m) })
}

// surviving returns the objects that still have a live server.
func surviving(objects []object) []object {
	return slices.DeleteFunc(slices.Clone(objects), func(o object) bool { return len(living(o.servers)) == 0 })
}

// clients returns the live nodes that do not serve o or, if there are none, its live servers.
func (s *cluster) clients(o object) []*member {
	if all := without(living(s.nodes), o.servers); len(all) > 0 {
		return all
	}
	return living(s.nodes)
}

// advance adds more to the progress of the current stage. It is safe for concurrent use.
func (s *cluster) advance(stage string, more, total int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.done += more
	if s.cfg.Progress != nil {
		s.cfg.Progress(stage, s.done, total)
	}
}

// close stops all hosts and the network.
func (s *cluster) close() {
	for _, m := range s.nodes {
		m.crash()
	}
	for _, m := range s.nodes {
		m.closing.Wait()
	}
	s.net.close()
}
