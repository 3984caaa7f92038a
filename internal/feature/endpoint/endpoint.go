// Package endpoint connects package service to a node. It holds the node's table of listeners,
// publishes them, and runs its sessions with other nodes (docs/protocol/services.md).
package endpoint

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"golang.org/x/sync/singleflight"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
	"github.com/tapestry-dolr/tapestry/internal/feature/peers"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/locate/replicas"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// App is the reserved application under which services are published.
const App = pointers.ServiceApp

// withdrawTimeout bounds the withdrawal of a service.
const withdrawTimeout = 5 * time.Second

// growthBudget bounds the total growth of the buffers of a node's accepted connections, and that of
// its dialed ones.
const growthBudget = 256 << 20

// ErrInUse is an error of Register.
var ErrInUse = errors.New("this node already listens on the name")

// A Handler returns a listener as one client sees it. It must not block.
type Handler func(client peer.ID) mux.Service

// An Endpoint is one node's part in all services. It is safe for concurrent use.
type Endpoint struct {
	Self peer.ID
	Zone string
	// Jobs stops when the node leaves or closes.
	Jobs *job.Group

	node      *overlay.Node
	publisher *publisher.Publisher
	peers     *peers.Service
	draining  context.Context
	drain     context.CancelFunc
	serving   job.Tracker // the sessions in inbound
	run       runID
	sessions  atomic.Uint64 // number of those that this node has started
	probes    singleflight.Group

	serverBudget, clientBudget *mux.Budget

	// The order of locking is mu, that of a session, servicesMu.
	mu       sync.Mutex
	inbound  map[peer.ID]inbound      // by client
	outbound map[idspace.ID]*outbound // by session ID
	current  map[peer.ID]*outbound    // the sessions that take new channels

	servicesMu sync.Mutex
	services   map[idspace.ID]*Registration
}

// New returns an Endpoint without listeners.
func New(n *overlay.Node, p *publisher.Publisher, peers *peers.Service) *Endpoint {
	e := &Endpoint{
		Self: n.Host.ID(), Zone: n.Zone, Jobs: n.Jobs, node: n, publisher: p, peers: peers,
		serverBudget: mux.NewBudget(growthBudget), clientBudget: mux.NewBudget(growthBudget),
		inbound: map[peer.ID]inbound{}, outbound: map[idspace.ID]*outbound{},
		current: map[peer.ID]*outbound{}, services: map[idspace.ID]*Registration{},
	}
	e.draining, e.drain = context.WithCancel(context.Background())
	rand.Read(e.run[:])
	return e
}

// Start registers the handlers for sessions, and for listing the names of services.
func (e *Endpoint) Start() {
	e.node.Handle(App, overlay.Handler{
		Deliver: func(context.Context, overlay.Inbound) ([]byte, error) { return EncodeNames(e.Names()), nil },
	})
	e.node.Handle(sessionApp, overlay.Handler{Session: e.serveStream})
	e.node.HandleMerge(App, MergeNames)
	e.Jobs.Go(e.watchPeers)
}

// GUID returns the object under which a service is published.
func GUID(name string) idspace.ID { return idspace.Hash([]byte(name)) }

// Drain reports that the node has begun to shut down.
func (e *Endpoint) Drain() { e.drain() }

// AwaitSessions waits for the sessions of this node's listeners, which end after Drain when their
// connections are closed, and for the data of the dialed connections that have been closed. If ctx
// is done first, it returns the number of those that remain.
func (e *Endpoint) AwaitSessions(ctx context.Context) (remaining int) {
	remaining = e.serving.Wait(ctx)
	for _, s := range e.outboundSessions() {
		remaining += s.Flush(ctx)
	}
	return remaining
}

var errBarred = errors.New("the peer is no longer admitted to the overlay")

// AbortSessions ends the sessions with the given nodes, even those that are waiting to be resumed.
func (e *Endpoint) AbortSessions(with idspace.Filter) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for client, in := range e.inbound {
		if with.Has(overlay.IDOf(client)) {
			in.Abort(errBarred)
		}
	}
	for _, out := range e.outbound {
		if with.Has(overlay.IDOf(out.peer)) {
			out.session.Abort(errBarred)
		}
	}
}

// endTimeout bounds the wait in Stop.
const endTimeout = 100 * time.Millisecond

// Stop tells the peers that this node's sessions end. It must precede the end of Jobs.
func (e *Endpoint) Stop() {
	ctx, cancel := context.WithTimeout(e.Jobs.Context(), endTimeout)
	defer cancel()
	var ending sync.WaitGroup
	for _, s := range append(e.inboundSessions(), e.outboundSessions()...) {
		ending.Go(func() { s.End(ctx) })
	}
	ending.Wait()
}

// Avoided tells the node's tracer that a replica of a service gets no new calls for now.
func (e *Endpoint) Avoided(service string, replica peer.ID, why replicas.Reason) {
	e.node.Avoided(service, overlay.IDOf(replica), why)
}
