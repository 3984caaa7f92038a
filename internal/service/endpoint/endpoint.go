// Package endpoint connects package service to a node. It holds the node's table of listeners,
// publishes them, and opens the streams on which sessions run (docs/protocol/services.md).
package endpoint

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/service/peers"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher"
)

// App is the reserved application under which services are published.
const App = "/tapestry/service"

// withdrawTimeout bounds the withdrawal of a service.
const withdrawTimeout = 5 * time.Second

// Errors of an Endpoint.
var (
	ErrInUse        = errors.New("this node already listens on the name")
	ErrNotListening = errors.New("replica does not listen on the name")
)

// A Slot gives package service access to the Endpoint of a tapestry.Node, without adding to the
// node's exported methods. The node embeds it under an unexported name.
type Slot struct {
	endpoint    *Endpoint
	publicError func(error) error
}

// NewSlot returns a Slot for e. publicError converts e's errors to the root package's types.
func NewSlot(e *Endpoint, publicError func(error) error) Slot { return Slot{e, publicError} }

func (s Slot) slot() Slot { return s }

// Of returns the Endpoint of a node.
func Of(node interface{ slot() Slot }) *Endpoint { return node.slot().endpoint }

// PublicError converts an error of a node's Endpoint for the application.
func PublicError(node interface{ slot() Slot }, err error) error { return node.slot().publicError(err) }

// A Handler runs a session with a client until it ends or ctx is done.
type Handler func(ctx context.Context, client peer.ID, transport io.ReadWriteCloser)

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
	local     job.Tracker // sessions of this node with its own listeners

	mu       sync.Mutex
	services map[idspace.ID]*Registration
}

// New returns an Endpoint without listeners.
func New(n *overlay.Node, p *publisher.Publisher, peers *peers.Service) *Endpoint {
	e := &Endpoint{Self: n.Host.ID(), Zone: n.Zone, Jobs: n.Jobs, node: n, publisher: p, peers: peers, services: map[idspace.ID]*Registration{}}
	e.draining, e.drain = context.WithCancel(context.Background())
	return e
}

// Start registers the handlers for sessions, and for listing the names of services.
func (e *Endpoint) Start() {
	e.node.Handle(App, overlay.Handler{
		Session: e.serveStream,
		Deliver: func(context.Context, overlay.Inbound) ([]byte, error) { return EncodeNames(e.Names()), nil },
	})
	e.node.HandleMerge(App, MergeNames)
}

// GUID returns the object under which a service is published.
func GUID(name string) idspace.ID { return idspace.Hash([]byte(name)) }

// Drain reports that the node has begun to shut down.
func (e *Endpoint) Drain() { e.drain() }

// Draining returns a context that Drain cancels.
func (e *Endpoint) Draining() context.Context { return e.draining }

// AwaitLocalSessions waits for this node's current sessions with its own listeners, which end after
// Drain when their connections are closed. If ctx is done first, it returns the number that remain.
func (e *Endpoint) AwaitLocalSessions(ctx context.Context) (running int) { return e.local.Wait(ctx) }

// A Registration is the entry of one listener.
type Registration struct {
	endpoint  *Endpoint
	name      string
	handler   Handler // nil after Withdraw; guarded by Endpoint.mu
	withdrawn chan struct{}
}

// Register publishes a service, and passes its sessions to h. It first waits for the withdrawal of
// an earlier listener on the name, which could otherwise undo the publish.
func (e *Endpoint) Register(ctx context.Context, name string, h Handler) (*Registration, error) {
	r := &Registration{endpoint: e, name: name, handler: h, withdrawn: make(chan struct{})}
	for {
		e.mu.Lock()
		earlier := e.services[GUID(name)]
		if earlier == nil {
			e.services[GUID(name)] = r
		}
		inUse := earlier != nil && earlier.handler != nil
		e.mu.Unlock()
		if inUse {
			return nil, ErrInUse
		}
		if earlier == nil {
			break
		}
		select {
		case <-earlier.withdrawn:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	err := e.node.CheckNotDraining(GUID(name))
	if err == nil { // The object is not persisted: after a restart, nothing listens.
		err = e.publisher.PublishVolatile(ctx, "publish", pointers.Key{GUID: GUID(name), App: App})
	}
	if err != nil {
		r.Withdraw()
		return nil, err
	}
	return r, nil
}

// Withdraw stops new sessions, and withdraws the service in the background. It is idempotent. The
// channel is closed when the withdrawal has ended.
func (r *Registration) Withdraw() <-chan struct{} {
	e := r.endpoint
	e.mu.Lock()
	first := r.handler != nil
	r.handler = nil
	e.mu.Unlock()
	if first && !e.Jobs.Go(r.unpublish) {
		r.remove()
	}
	return r.withdrawn
}

func (r *Registration) unpublish() {
	defer r.remove()
	ctx, cancel := context.WithTimeout(r.endpoint.Jobs.Context(), withdrawTimeout)
	defer cancel()
	// Pointers that remain after a failure are harmless: this node refuses sessions, and they expire.
	_ = r.endpoint.publisher.UnpublishVolatile(ctx, "unpublish", pointers.Key{GUID: GUID(r.name), App: App})
}

func (r *Registration) remove() {
	r.endpoint.mu.Lock()
	defer r.endpoint.mu.Unlock()
	delete(r.endpoint.services, GUID(r.name))
	close(r.withdrawn)
}

// Names returns the names on which this node listens, sorted.
func (e *Endpoint) Names() (names []string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, r := range e.services {
		if r.handler != nil && e.draining.Err() == nil {
			names = append(names, r.name)
		}
	}
	slices.Sort(names)
	return names
}

func (e *Endpoint) handler(guid idspace.ID) Handler {
	e.mu.Lock()
	defer e.mu.Unlock()
	if r := e.services[guid]; r != nil && e.draining.Err() == nil {
		return r.handler
	}
	return nil
}

// codeNotListening is the code with which a node resets a session stream for an unknown service.
const codeNotListening network.StreamErrorCode = 0x7a04

// serveStream serves a session stream that a peer has opened.
func (e *Endpoint) serveStream(ctx context.Context, guid idspace.ID, s network.Stream) {
	if h := e.handler(guid); h != nil {
		h(ctx, s.Conn().RemotePeer(), transport{s})
	} else {
		s.ResetWithError(codeNotListening)
	}
}

// Connect returns the transport for a session with a replica, which may be this node.
func (e *Endpoint) Connect(ctx context.Context, replica peer.AddrInfo, name string) (io.ReadWriteCloser, error) {
	if replica.ID != e.Self {
		return e.openSession(ctx, replica, name)
	}
	h := e.handler(GUID(name))
	if h == nil {
		return nil, ErrNotListening
	}
	client, server := net.Pipe()
	task := e.local.Begin()
	if !e.Jobs.Go(func() {
		defer e.local.End(task)
		h(e.Jobs.Context(), e.Self, server)
	}) {
		e.local.End(task)
		return nil, net.ErrClosed
	}
	return client, nil
}

// openSession opens a session stream to a peer. Without addresses, it looks the peer up.
func (e *Endpoint) openSession(ctx context.Context, to peer.AddrInfo, name string) (_ io.ReadWriteCloser, err error) {
	if _, record := e.node.PeerInfo(overlay.IDOf(to.ID)); record == nil && len(to.Addrs) == 0 {
		to, err = e.peers.Find(ctx, to.ID)
		if err != nil {
			return nil, err
		}
	}
	s, err := e.node.OpenSession(ctx, to, App, GUID(name))
	if err != nil {
		return nil, err
	}
	return transport{s}, nil
}

// CloseDeadConns prepares a new session with a replica whose previous one became unresponsive.
func (e *Endpoint) CloseDeadConns(replica peer.ID) { e.node.CloseDeadConns(replica) }

// transport adapts a stream to package mux, which has its own way to end a session gracefully.
type transport struct{ network.Stream }

func (t transport) Close() error { return t.Reset() }

func (t transport) Read(p []byte) (int, error) {
	n, err := t.Stream.Read(p)
	if err == nil {
		return n, nil
	}
	if reset := new(network.StreamError); errors.As(err, &reset) && reset.ErrorCode == codeNotListening {
		return n, ErrNotListening
	}
	return n, fmt.Errorf("session lost: %v", err) // Not wrapped: it is no timeout and no EOF of a connection.
}
