package contract_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p"
	dht "github.com/libp2p/go-libp2p-kad-dht"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/libp2p/go-libp2p/p2p/net/connmgr"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// This file runs one program with kad-dht and with tapestry. Only constructors knows which.

// A plugin has the methods that the program calls.
type plugin interface {
	routing.Routing
	routing.PubKeyFetcher
	io.Closer
	Host() host.Host
	FindProviders(context.Context, cid.Cid) ([]peer.AddrInfo, error)
	GetClosestPeers(context.Context, string) ([]peer.ID, error)
	RefreshRoutingTable() <-chan error
}

type table interface {
	ListPeers() []peer.ID
	Size() int
}

type settings struct {
	seeds  func() []peer.AddrInfo // may be nil
	store  datastore.Batching
	client bool
	auto   bool   // the router decides whether it is a client
	secret string // may be empty; for kad-dht, which has none, it is part of the protocol's name
}

// anyValue accepts all values.
type anyValue struct{}

func (anyValue) Validate(string, []byte) error        { return nil }
func (anyValue) Select(string, [][]byte) (int, error) { return 0, nil }

type constructor func(host.Host, settings) (plugin, table, error)

var constructors = map[string]constructor{
	"kad-dht": func(h host.Host, s settings) (plugin, table, error) {
		opts := []dht.Option{
			dht.ProtocolPrefix(protocol.ID("/myapp/mainnet" + s.secret)), dht.Datastore(s.store), dht.Mode(dht.ModeServer),
			dht.NamespacedValidator("v", anyValue{}),
		}
		if s.seeds != nil {
			opts = append(opts, dht.BootstrapPeersFunc(s.seeds))
		}
		if s.client {
			opts = append(opts, dht.Mode(dht.ModeClient))
		} else if s.auto {
			opts = append(opts, dht.Mode(dht.ModeAutoServer))
		}
		r, err := dht.New(h, opts...)
		if err != nil {
			return nil, nil, err
		}
		return r, r.RoutingTable(), nil
	},
	"tapestry": func(h host.Host, s settings) (plugin, table, error) {
		opts := []tapestry.Option{
			tapestry.WithProtocolPrefix("/myapp/mainnet"), tapestry.WithDatastore(s.store), tapestry.WithMode(tapestry.ModeServer),
			tapestry.WithNamespacedValidator("v", anyValue{}),
		}
		if s.seeds != nil {
			opts = append(opts, tapestry.WithSeeds(tapestry.SeedFunc(func(context.Context) ([]peer.AddrInfo, error) { return s.seeds(), nil })))
		}
		if s.secret != "" {
			opts = append(opts, tapestry.WithSecret(s.secret))
		}
		if s.client {
			opts = append(opts, tapestry.WithMode(tapestry.ModeClient))
		} else if s.auto {
			opts = append(opts, tapestry.WithMode(tapestry.ModeAuto))
		}
		r, err := tapestry.NewRouting(h, opts...)
		if err != nil {
			return nil, nil, err
		}
		return r, r.RoutingTable(), nil
	},
}

// A world is a network on which the program runs.
type world struct {
	*testing.T
	net *p2ptest.Net
	new constructor
}

// A program is one running instance.
type program struct {
	plugin
	table table
}

// start runs the program on a new host.
func (w world) start(s settings, opts ...libp2p.Option) program {
	return w.startOn(func(all ...libp2p.Option) host.Host { return w.net.Host(append(all, opts...)...) }, s)
}

func (w world) startOn(newHost func(...libp2p.Option) host.Host, s settings) (p program) {
	if s.store == nil {
		s.store = newStore()
	}
	newHost(libp2p.Routing(func(h host.Host) (_ routing.PeerRouting, err error) {
		p.plugin, p.table, err = w.new(h, s)
		return p.plugin, err
	}))
	w.Cleanup(func() { p.Close() })
	return p
}

func newStore() datastore.Batching { return dssync.MutexWrap(datastore.NewMapDatastore()) }

func (p program) info() peer.AddrInfo { return *host.InfoFromHost(p.Host()) }

func (p program) asSeed() func() []peer.AddrInfo {
	return func() []peer.AddrInfo { return []peer.AddrInfo{p.info()} }
}

// network starts three programs, of which the first has no seeds.
func (w world) network() []program {
	first := w.start(settings{})
	all := []program{first, w.start(settings{seeds: first.asSeed()}), w.start(settings{seeds: first.asSeed()})}
	for _, p := range all {
		w.awaitPeers(p, 2, 10*time.Second)
	}
	return all
}

func (w world) check(what string, err error) {
	w.Helper()
	if err != nil {
		w.Fatalf("%s: %v", what, err)
	}
}

func (w world) awaitPeers(p program, count int, limit time.Duration) {
	w.Helper()
	for began := time.Now(); p.table.Size() < count; time.Sleep(100 * time.Millisecond) { // bubble: TestLifeCycles
		if time.Since(began) > limit {
			w.Fatalf("after %v, the table has %v", limit, p.table.ListPeers())
		}
	}
}

// exchange checks that a and b find each other's content, and each other.
func (w world) exchange(a, b program) {
	w.Helper()
	for _, pair := range [][2]program{{a, b}, {b, a}} {
		provider, asker := pair[0], pair[1]
		content := cidOf(w.T, string(provider.Host().ID()))
		w.check("Provide", provider.Provide(w.Context(), content, true))
		time.Sleep(time.Second) // bubble: TestLifeCycles; kad-dht does not wait for its puts.
		found, err := asker.FindProviders(w.Context(), content)
		if err != nil || len(found) != 1 || found[0].ID != provider.Host().ID() {
			w.Fatalf("FindProviders: %v, %v", found, err)
		}
		w.check("Connect", asker.Host().Connect(w.Context(), found[0]))
		if found, err := asker.FindProviders(w.Context(), cidOf(w.T, "absent")); len(found) > 0 || err != nil {
			w.Fatalf("absent content: %v, %v", found, err)
		}
	}
}

// shortCommands runs programs that make one lookup and exit. The servers must still know what is
// absent.
func (w world) shortCommands(closing bool) {
	all := w.network()
	key, _ := ipnsRecord(w.T, 1)
	time.Sleep(time.Minute) // bubble: TestLifeCycles
	for i := range 8 {
		p := w.start(settings{seeds: all[0].asSeed()})
		w.awaitPeers(p, 1, 10*time.Second)
		_, err := p.FindProviders(w.Context(), cidOf(w.T, "absent"))
		w.check("FindProviders", err)
		if closing {
			w.check("Close", p.Close())
			w.check("Close", p.Host().Close())
		}
		w.net.Crash(len(all) + i)
		time.Sleep(20 * time.Second) // bubble: TestLifeCycles
	}
	for _, p := range all {
		if _, err := p.GetValue(w.Context(), key); !errors.Is(err, routing.ErrNotFound) {
			w.Errorf("an absent value: %v", err)
		}
	}
}

var lifeCycles = map[string]func(world){
	"no seeds": func(w world) {
		all := w.network()
		w.exchange(all[0], all[2])
		closest, err := all[0].GetClosestPeers(w.Context(), string(all[1].Host().ID()))
		if err != nil || closest[0] != all[1].Host().ID() || slices.Contains(closest, all[0].Host().ID()) {
			w.Errorf("GetClosestPeers: %v, %v", closest, err)
		}
	},
	"seeds later": func(w world) {
		all := w.network()
		var known atomic.Bool
		p := w.start(settings{seeds: func() []peer.AddrInfo {
			if !known.Load() {
				return nil
			}
			return all[0].asSeed()()
		}})
		time.Sleep(time.Minute) // bubble: TestLifeCycles
		known.Store(true)
		w.check("Bootstrap", p.Bootstrap(w.Context()))
		w.awaitPeers(p, 1, 2*time.Second)
		w.exchange(p, all[2])
	},
	"connect only": func(w world) {
		all, p := w.network(), w.start(settings{})
		w.check("Connect", p.Host().Connect(w.Context(), all[1].info()))
		w.awaitPeers(p, 1, 2*time.Second)
		w.check("refresh", <-p.RefreshRoutingTable())
		w.exchange(p, all[2])
	},
	"seeds down": func(w world) {
		all := w.network()
		w.net.Partition(0, 1, 2)
		p := w.start(settings{seeds: all[0].asSeed()})
		if err := <-p.RefreshRoutingTable(); err == nil {
			w.Error("a refresh succeeds without a peer")
		}
		time.Sleep(time.Minute) // bubble: TestLifeCycles
		w.net.HealPartitions()
		w.awaitPeers(p, 1, 3*time.Minute)
		w.exchange(p, all[2])
	},
	"a lone node": func(w world) {
		p, content := w.start(settings{}), cidOf(w.T, "content")
		checkPrompt(w.T, "calls", func() {
			_ = p.Provide(w.Context(), content, true) // kad-dht reports that it has no peer.
			if found, err := p.FindProviders(w.Context(), content); len(found) != 1 || err != nil {
				w.Errorf("own content: %v, %v", found, err)
			}
			for found := range p.FindProvidersAsync(w.Context(), cidOf(w.T, "absent"), 1) {
				w.Errorf("absent content: %v", found)
			}
		})
		other := w.start(settings{seeds: p.asSeed()})
		w.awaitPeers(other, 1, 2*time.Second)
		if found, err := other.FindProviders(w.Context(), content); len(found) != 1 || err != nil {
			w.Errorf("content from before the meeting: %v, %v", found, err)
		}
	},
	"a restart": func(w world) {
		all := w.network()
		s := settings{seeds: all[0].asSeed(), store: newStore()}
		p := w.start(s)
		w.awaitPeers(p, 1, 2*time.Second)
		w.exchange(p, all[2])
		w.check("Close", p.Close())
		w.check("Close", p.Host().Close())
		p = w.startOn(func(opts ...libp2p.Option) host.Host { return w.net.Move(3, 3, opts...) }, s)
		w.awaitPeers(p, 1, 5*time.Second)
		w.exchange(p, all[1])
	},
	"client mode": func(w world) {
		all := w.network()
		p := w.start(settings{seeds: all[0].asSeed(), client: true})
		w.awaitPeers(p, 1, 2*time.Second)
		w.exchange(p, all[2])
		if slices.Contains(all[0].table.ListPeers(), p.Host().ID()) {
			w.Error("a server has the client in its table")
		}
	},
	"own managers": func(w world) {
		all := w.network()
		conns, err := connmgr.NewConnManager(400, 600)
		w.check("NewConnManager", err)
		resources := new(network.NullResourceManager)
		p := w.start(settings{seeds: all[0].asSeed()},
			libp2p.ConnectionManager(conns), libp2p.ResourceManager(resources), tapestry.HostOptions(tapestry.DefaultMaxLinks))
		if p.Host().ConnManager() != conns || p.Host().Network().ResourceManager() != resources {
			w.Error("the host has other managers than the program's")
		}
		w.awaitPeers(p, 1, 2*time.Second)
		w.exchange(p, all[2])
	},
	"short commands with Close":    func(w world) { w.shortCommands(true) },
	"short commands without Close": func(w world) { w.shortCommands(false) },
	"the program's connections": func(w world) {
		all := w.network()
		for range 3 {
			all = append(all, w.start(settings{seeds: all[0].asSeed()}))
		}
		p := w.start(settings{seeds: all[0].asSeed(), client: true})
		time.Sleep(10 * time.Second) // bubble: TestLifeCycles
		w.exchange(p, all[2])
		for _, o := range all {
			w.check("Connect", p.Host().Connect(w.Context(), o.info()))
		}
		conns := p.Host().Network().Conns()
		time.Sleep(3 * time.Minute) // bubble: TestLifeCycles
		w.check("Close", p.Close())
		if slices.ContainsFunc(conns, network.Conn.IsClosed) {
			w.Errorf("%d of %d connections are left", len(p.Host().Network().Conns()), len(conns))
		}
	},
	"migration with Parallel":           func(w world) { w.migrate(parallel) },
	"migration with Tiered":             func(w world) { w.migrate(tiered) },
	"migration with ComposableParallel": func(w world) { w.migrate(composable) },
	// A bubble fails if any goroutine remains. The host outlives the router here.
	"close without leaks": func(w world) {
		all := w.network()
		w.exchange(all[0], all[1])
		h := all[1].Host()
		before := len(h.Mux().Protocols())
		ignored := all[1].FindProvidersAsync(w.Context(), cidOf(w.T, "absent"), 0)
		w.check("Close", all[1].Close())
		for range ignored {
		}
		p, _, err := w.new(h, settings{store: newStore()})
		w.check("a second router on the host", err)
		if after := len(h.Mux().Protocols()); after != before {
			w.Errorf("the host has %d protocols, and had %d", after, before)
		}
		w.check("Close", p.Close())
	},
}

func TestLifeCycles(t *testing.T) {
	for name, run := range lifeCycles {
		for system, constructor := range constructors {
			t.Run(name+"/"+system, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) { run(world{t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}), constructor}) })
			})
		}
	}
}
