package demo

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// maxLinks is each node's link limit, the same as in production.
const maxLinks = tapestry.DefaultMaxLinks

// cluster is the set of nodes of a running demo.
type cluster struct {
	cfg   Config
	rand  *rand.Rand
	nodes []*member
	zones []string // assigned to the nodes round-robin; may be empty

	mu   sync.Mutex // serializes calls of Progress
	done int        // completed items of the current stage
}

// member is one host with its node and its files.
type member struct {
	host  host.Host
	node  *tapestry.Node
	index content.Shelf
	dead  bool
}

// object is a file with the nodes that serve it.
type object struct {
	item    content.Item
	servers []*member
}

// start starts the hosts and joins them into one overlay.
func (s *cluster) start(ctx context.Context) error {
	for i := range s.cfg.Nodes {
		var zone string
		if len(s.zones) > 0 {
			zone = s.zones[i%len(s.zones)]
		}
		m, err := newMember(zone)
		if err != nil {
			return fmt.Errorf("host %d of %d: %w", i+1, s.cfg.Nodes, err)
		}
		var seeds []peer.AddrInfo
		if i > 0 {
			seeds = append(seeds, s.pick(s.nodes).address())
		}
		s.nodes = append(s.nodes, m)
		if err := s.join(ctx, m, seeds); err != nil {
			return fmt.Errorf("node %d of %d: %w", i+1, s.cfg.Nodes, err)
		}
		s.progress("joining", i+1, s.cfg.Nodes)
	}
	return nil
}

// join joins m to the overlay and waits until it is ready.
func (s *cluster) join(ctx context.Context, m *member, seeds []peer.AddrInfo) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
	defer cancel()
	if err := m.node.Join(ctx, seeds...); err != nil {
		return err
	}
	return m.node.WaitReady(ctx)
}

func newMember(zone string) (*member, error) {
	listen := libp2p.ListenAddrStrings("/ip4/127.0.0.1/udp/0/quic-v1", "/ip4/127.0.0.1/tcp/0")
	h, err := libp2p.New(listen, tapestry.HostOptions(maxLinks))
	if err != nil {
		return nil, err
	}
	n, err := tapestry.New(h, tapestry.WithNetwork("demo"), tapestry.WithMaxLinks(maxLinks), tapestry.WithZone(zone))
	if err != nil {
		h.Close()
		return nil, err
	}
	m := &member{host: h, node: n}
	n.Handle(content.App, &content.Server{Node: n.ID(), Shelf: &m.index})
	n.Handle(transfer.App, transfer.Server{Store: &m.index})
	return m, nil
}

func (m *member) address() peer.AddrInfo { return *host.InfoFromHost(m.host) }

// assign places each file on Replicas random servers.
func (s *cluster) assign(items []content.Item) []object {
	var all []object
	for _, item := range items {
		o := object{item: item}
		for _, i := range s.rand.Perm(len(s.nodes))[:s.cfg.Replicas] {
			s.nodes[i].index.Put(item)
			o.servers = append(o.servers, s.nodes[i])
		}
		all = append(all, o)
	}
	return all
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
	each(s.nodes, func(m *member) {
		ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
		defer cancel()
		report, err := m.node.PublishObjects(ctx, content.App, slices.Values(of[m]))
		s.advance("publishing", len(of[m]), total)
		if err != nil {
			s.mu.Lock()
			defer s.mu.Unlock()
			failures = append(failures, fmt.Sprintf("%s published %d of %d: %v", m.node.ID().Short(), report.Placed, len(of[m]), err))
		}
	})
	return failures
}

// kill crashes count random nodes.
func (s *cluster) kill(count int) int {
	for i, n := range s.rand.Perm(len(s.nodes))[:count] {
		s.nodes[n].crash()
		s.progress("killing", i+1, count)
	}
	return count
}

func (m *member) crash() {
	m.dead = true
	m.stop()
}

// stop closes the node and its host without calling Leave, which other nodes see as a crash. Errors
// are irrelevant at this point.
func (m *member) stop() {
	_ = m.node.Close()
	_ = m.host.Close()
}

// surviving returns the objects that still have a live server.
func (s *cluster) surviving(objects []object) []object {
	return slices.DeleteFunc(slices.Clone(objects), func(o object) bool {
		return !slices.ContainsFunc(o.servers, alive)
	})
}

func alive(m *member) bool { return !m.dead }

// clients picks a live node to fetch each object, preferring one that does not serve it.
func (s *cluster) clients(objects []object) []*member {
	var all []*member
	for _, o := range objects {
		fit := slices.DeleteFunc(slices.Clone(s.nodes), func(m *member) bool { return m.dead || slices.Contains(o.servers, m) })
		if len(fit) == 0 {
			fit = slices.DeleteFunc(slices.Clone(s.nodes), func(m *member) bool { return m.dead })
		}
		all = append(all, s.pick(fit))
	}
	return all
}

func (s *cluster) pick(from []*member) *member { return from[s.rand.IntN(len(from))] }

func (s *cluster) progress(stage string, done, total int) {
	if s.cfg.Progress != nil {
		s.cfg.Progress(stage, done, total)
	}
}

// advance adds more to the progress of the current stage. It is safe for concurrent use.
func (s *cluster) advance(stage string, more, total int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.done += more
	s.progress(stage, s.done, total)
}

// close stops all hosts that are still alive.
func (s *cluster) close() {
	each(slices.DeleteFunc(slices.Clone(s.nodes), func(m *member) bool { return m.dead }), (*member).stop)
}

// parallelism is the number of concurrent operations, enough to keep two cores busy.
const parallelism = 8

// each calls do for every element of list, up to parallelism at a time.
func each[T any](list []T, do func(T)) {
	var all sync.WaitGroup
	slots := make(chan struct{}, parallelism)
	for _, item := range list {
		slots <- struct{}{}
		all.Go(func() {
			defer func() { <-slots }()
			do(item)
		})
	}
	all.Wait()
}
