// Package overlay is the call layer. It turns the requests of the core into blocking calls with
// deadlines, spans and errors. The features and the public API make their calls through a [Node].
//
//	call.go        gives a call its deadline, and submits it to the core
//	state.go       the life cycle, which decides whether a call may run; join.go joins and leaves
//	errors.go      the errors, which the root package re-exports or converts
//	handlers.go    registers what a feature receives
//	send.go        messages to a node, a key or an object
//	locate.go      lookups; servers.go has the roots list all servers of an object
//	multicast.go   messages and queries to all nodes under a prefix
//	clients.go     reaches the nodes that are in no routing table
//	stream.go      direct streams, with failover; stream_queue.go waits for room
//	choose.go      connects package choice, which picks the server of a message or a stream
//	store.go       bounds the waits for the datastore
//	span.go        OpenTelemetry spans; query_events.go has libp2p's equivalent
package overlay

import (
	"cmp"
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"github.com/ipfs/go-datastore"
	"github.com/libp2p/go-libp2p/core/peer"
	"go.opentelemetry.io/otel/trace"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/overlay/choice"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Config holds the settings that the calls and the features share.
type Config struct {
	Host       nodehost.Host
	Network    string
	Zone       string
	Roots      int                  // per object
	Acks       int                  // roots that must acknowledge a write
	Store      datastore.Batching   // nil disables persistence
	Signed     bool                 // sign all messages
	Trusting   bool                 // no member is malicious
	NoJoinWait bool                 // fail calls during a join, instead of waiting for it
	Standalone bool                 // Bootstrap waits for no other node; see recovery.Request.Standalone
	Spans      trace.TracerProvider // nil selects the global provider
}

// A Node makes the calls of one node. It is safe for concurrent use.
type Node struct {
	Config
	*lifecycle

	P2P   *p2p.Node // runs the core; nil before Start. Its calls bypass the life cycle.
	Self  idspace.ID
	Jobs  *job.Group  // background work, which stops when the node has left or closes
	Calls job.Tracker // the application's running calls, which a leaving node lets finish

	Retrier *Retrier // for the calls of Routing, and of the HTTP service that exposes it

	store          *boundedStore
	chooser        *choice.Chooser
	streams        streamQueues
	servers        lru.Cache[idspace.ID, *decodedServer]
	multicasts     sync.Map              // a semaphore of maxMulticastBytes for each application
	awaitsContacts atomic.Bool           // Bootstrap has been called on a node without contacts
	bootstrapped   atomic.Bool           // Bootstrap has made its request
	joinErr        atomic.Pointer[error] // error of the last Join, or nil
}

// IDOf returns the ID of the node on the host p.
func IDOf(p peer.ID) idspace.ID { return records.IDOf(p) }

// WithDialBackoff is nodehost.WithBackoff, for the features.
func WithDialBackoff(ctx context.Context) context.Context { return nodehost.WithBackoff(ctx) }

// New returns a Node that does not run yet, so that the features can first load their state.
func New(cfg Config) *Node {
	n := &Node{Config: cfg, lifecycle: newLifecycle(), Self: IDOf(cfg.Host.ID()), Jobs: job.NewGroup()}
	n.servers = lru.MustNew[idspace.ID, *decodedServer](maxDecodedServers)
	n.Retrier = newRetrier(n.Jobs.Context())
	n.store = newBoundedStore(cfg.Store)
	if cfg.Store != nil {
		n.Store = n.store
	}
	n.chooser = choice.New(n.Self, chooserNetwork{n}, rand.New(rand.NewPCG(rand.Uint64(), 0)))
	return n
}

// Start runs the core on the host. It sets the fields of cfg that the Node's Config also has.
func (n *Node) Start(cfg p2p.Config) (err error) {
	cfg.Network = n.Network
	cfg.Zone = n.Zone
	cfg.Store = n.Store
	cfg.Node.Roots = n.Roots
	cfg.Node.Acks = n.Acks
	cfg.Node.Trusting = n.Trusting
	observe := cfg.Observe
	cfg.Observe = func(ev env.Event) {
		if observe != nil {
			observe(ev)
		}
		switch ev := ev.(type) {
		case *env.Ready:
			n.becomeReady()
		case *env.NeighborChanged:
			if ev.State == env.NeighborLeft || ev.State == env.NeighborDead {
				n.chooser.Forget(ev.Peer)
			}
		}
	}
	n.P2P, err = p2p.New(n.Host, cfg)
	if err == nil {
		n.HandleFunc(serversApp, n.handleServersQuery)
	}
	return err
}

// StoreKey returns the datastore key, or key prefix, of one part of this node's data.
func (n *Node) StoreKey(part string) string {
	return "/tapestry/" + n.Network + "/" + n.Self.String() + "/" + part
}

// Spawn runs f in the background until the node leaves or closes. If it already has, Spawn returns
// false and does not run f.
func (n *Node) Spawn(f func(context.Context)) bool { return n.Jobs.Spawn(f) }

// GoWhenReady runs f in a goroutine of g once the node has joined, unless g stops first.
func (n *Node) GoWhenReady(g *job.Group, f func(context.Context)) {
	g.Go(func() {
		select {
		case <-n.Ready():
			f(g.Context())
		case <-g.Done():
		}
	})
}

// SaltedKeys returns the keys whose roots are responsible for g.
func (c *Config) SaltedKeys(g idspace.ID) []idspace.ID {
	keys := make([]idspace.ID, c.Roots)
	for salt := range keys {
		keys[salt] = idspace.Hex.Salted(g, salt, c.Roots)
	}
	return keys
}

// ReadQuorum returns the number of roots among which at least one has any acknowledged write.
func (c *Config) ReadQuorum() int { return c.Roots - c.Acks + 1 }

// BestAddress returns the host's best direct address, as HOST:PORT if possible, or "".
func (n *Node) BestAddress() string {
	all := n.P2P.Addrs()
	if len(all) == 0 || addrs.IsRelayed(all[0]) {
		return ""
	}
	return cmp.Or(addrs.Short(all[0]), all[0].String())
}
