package tapestry

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ipfs/go-log/v2"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/service/catalogs"
	"github.com/tapestry-dolr/tapestry/internal/service/fanout"
	"github.com/tapestry-dolr/tapestry/internal/service/guests"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher"
	"github.com/tapestry-dolr/tapestry/internal/service/register"
	"github.com/tapestry-dolr/tapestry/internal/service/spread"
	"github.com/tapestry-dolr/tapestry/internal/service/values"
	"github.com/tapestry-dolr/tapestry/internal/service/watch"
	"github.com/tapestry-dolr/tapestry/publish"
)

// The loggers for publishing and for routing. GOLOG_LOG_LEVEL sets their levels.
var (
	logger        = log.Logger("tapestry/pub")
	routingLogger = log.Logger("tapestry/rt")
)

// DefaultTimeout is the timeout of a call whose context has no deadline.
const DefaultTimeout = 10 * time.Second

// A Node is a participant in an overlay, attached to a libp2p host. It is safe for concurrent use.
type Node struct {
	id       ID
	host     host.Host
	settings settings
	overlay  *p2p.Node
	emitters *eventEmitters
	tracing  sync.WaitGroup

	// The services, created by openServices.
	publisher   *publisher.Publisher
	catalogs    *catalogs.Service
	batcher     *publisher.Batcher  // coalesces concurrent calls of PublishObject
	schedule    *publisher.Schedule // runs Routing.StartProviding and related calls
	presence    *publisher.Presence
	fanout      *fanout.Service
	gatherCache *fanout.Cache[Gathered]
	values      *values.Service
	chooser     *spread.Chooser
	servers     serverCache
	watches     *watch.Service
	guests      *guests.Service  // nil without WithGuests and WithDelegations
	member      *register.Member // nil without a datastore
	voteLogs    *register.LogStore
	elections   *register.Elections
	background  *job.Group // goroutines of registers and package service; stopped when the node has left or closes
	endpointSlot

	attributes    attributes
	delegations   sync.Map              // peer.ID to *Delegation
	weighers      sync.Map              // AppID to Weigher
	multicasts    sync.Map              // AppID to *semaphore.Weighted; see awaitMulticastTurn
	bootstrapping atomic.Bool           // Routing.Bootstrap is trying to join
	joinErr       atomic.Pointer[error] // error of the last Join, or nil
	life          *lifecycle
	closeOnce     sync.Once
	closeErr      error
}

// New creates a node on the host h. The node belongs to no overlay until [Node.Join] is called, so
// handlers can be registered first.
//
// The caller keeps ownership of the host, and must close the node before closing the host. If New
// fails, it leaves nothing running.
func New(h host.Host, opts ...Option) (*Node, error) {
	s, err := collect(opts)
	if err != nil {
		return nil, &OpError{Op: "new", Err: err}
	}
	n := &Node{id: NodeIDFromPeer(h.ID()), host: h, settings: s, life: newLifecycle()}
	segments, err := n.openServices(context.Background())
	if err != nil {
		return nil, &OpError{Op: "new", Err: err}
	}
	if n.emitters, err = newEventEmitters(h.EventBus()); err != nil {
		return nil, &OpError{Op: "new", Err: err}
	}
	n.overlay, err = p2p.New(h, p2p.Config{
		Network: s.network,
		Zone:    s.zone,
		Mode:    s.mode.hostMode(),
		Guests:  s.hasGuests(),
		Allow:   s.allow, Admission: s.admission, Secret: s.secret,
		NAT: s.natConfig(), BulkConns: s.bulkConns,
		Tamper: s.tamper, RoutedOnly: s.tracer != nil || s.tamper != nil,
		Node: node.Config{
			Links: links.Config{Cap: s.maxLinks}, Roots: s.roots, Acks: s.acks, Pointers: s.limits,
			Publish: publish.Config{FromLastRun: n.publisher.AwaitingReplay()}, Segments: segments, Trusting: s.trusting,
		},
		Observe:    n.observe,
		MayPublish: n.mayPublish,
		Seeds:      combineSources(s.seeds),
		Store:      s.store,
	})
	if err != nil {
		return nil, &OpError{Op: "new", Err: errors.Join(err, n.emitters.close())}
	}
	n.emitEvents()
	n.trace(s.tracer)
	n.startServices()
	return n, nil
}

// ID returns the node's identifier, which is [NodeIDFromPeer] of its host's peer ID.
func (n *Node) ID() ID { return n.id }

// Join makes the node a member of an overlay. It needs one reachable seed (bootstrap peer), either
// from seeds or from the sources given to [WithSeeds]. A seed's ID may be empty; the node then
// learns it from the handshake. Without any seeds, the node rejoins through
// the neighbors saved in its datastore or, if it has none, starts a new overlay.
//
// When Join returns nil, the node is active and has saved its neighbors. If [Routing.Bootstrap] is
// already joining, Join waits for that to succeed. A node that has left cannot join again: the
// error is [ErrLeft].
func (n *Node) Join(ctx context.Context, seeds ...peer.AddrInfo) error {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	bootstrapping := n.bootstrapping.Load()
	err := n.join(ctx, seeds)
	if bootstrapping && errors.Is(err, ErrBusy) {
		return n.WaitReady(ctx)
	}
	return err
}

// join implements Join. It fails with ErrBusy if another join is in progress.
func (n *Node) join(ctx context.Context, seeds []peer.AddrInfo) error {
	if !n.life.beginJoin() {
		return &OpError{Op: "join", Err: n.life.stopError()}
	}
	defer n.life.endJoin()
	leaving := n.life.joins.Context()
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	ctx, cancel = job.WithCancelOf(ctx, leaving)
	defer cancel()
	s := n.startSpan(ctx, "join", ID{})
	_, err := n.complete("join", ID{}, func() (*env.Outcome, error) { return n.overlay.Join(ctx, seeds) })
	if err == nil {
		n.life.await(leaving, func(s State) bool { return s != StateJoining }) // See becomeReady.
	}
	n.joinErr.Store(nil)
	if leaving.Err() != nil {
		err = &OpError{Op: "join", Err: n.life.stopError()}
	} else if err != nil {
		n.joinErr.Store(&err)
	}
	s.end(nil, nil, err)
	return err
}

// becomeReady makes the node active after the core has joined. The node saves its neighbors first:
// if it were killed without them, it would restart in an overlay of its own.
func (n *Node) becomeReady() {
	activate := func() { n.life.update(func(f *lifeFacts) { f.joined = true }) }
	if n.settings.store == nil {
		activate()
		return
	}
	n.spawn(func(context.Context) {
		n.overlay.SaveNeighbors()
		activate()
	})
}

// WaitReady blocks until the node is an active member: its neighbors have confirmed it, and it is
// responsible for its part of the identifier space. A failed Join does not end the wait, because a
// later Join may succeed. WaitReady has no default timeout.
func (n *Node) WaitReady(ctx context.Context) error {
	switch s := n.life.await(ctx, func(s State) bool { return s >= StateActive }); {
	case s < StateActive:
		return &OpError{Op: "wait ready", Err: ctx.Err()}
	case s >= StateLeft:
		return &OpError{Op: "wait ready", Err: n.life.stopError()}
	}
	return nil
}

// maxDeadlineMargin limits how much earlier than the caller's deadline the core times out. The
// margin lets the core's outcome, which is more informative than a context error, arrive in time.
const maxDeadlineMargin = 100 * time.Millisecond

// do submits a request to the core and waits for its outcome. It applies DefaultTimeout and records
// a tracing span.
func (n *Node) do(ctx context.Context, op string, id ID, request publisher.Request) (*env.Outcome, error) {
	return n.follow(ctx, op, id, request, func([]env.Replica) bool { return true })
}

// follow is like do, but passes intermediate lookup results to found. If found returns false,
// follow returns without an outcome.
func (n *Node) follow(ctx context.Context, op string, id ID, request publisher.Request, found func([]env.Replica) bool) (*env.Outcome, error) {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	s := n.startSpan(ctx, op, id)
	out, err := n.complete(op, id, func() (*env.Outcome, error) {
		asked, err := n.submit(ctx, s.traced(request))
		if err != nil {
			return nil, err
		}
		return asked.Follow(ctx, found)
	})
	s.end(n.overlay.WallTime, out, err)
	return out, err
}

// submit queues a request for the core, as soon as the node's state allows. ctx must have a
// deadline.
func (n *Node) submit(ctx context.Context, request publisher.Request) (*p2p.Pending, error) {
	if err := n.admit(ctx); err != nil {
		return nil, err
	}
	deadline, _ := ctx.Deadline()
	grace := min(maxDeadlineMargin, time.Until(deadline)/10)
	return n.overlay.Submit(ctx, func(c env.Call, until mono.Time) env.Local { return request(c, until.Add(-grace)) })
}

func (n *Node) isClosed() bool { return n.life.state() == StateClosed }

// withDefaultTimeout derives a context that has DefaultTimeout, unless ctx has its own deadline.
func withDefaultTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, DefaultTimeout)
}

// complete calls run, unless the node is closed. It converts run's error or unsuccessful outcome to
// an *OpError.
func (n *Node) complete(op string, id ID, run func() (*env.Outcome, error)) (*env.Outcome, error) {
	if n.isClosed() {
		return nil, &OpError{Op: op, ID: id, Err: ErrClosed}
	}
	out, err := run()
	switch {
	case errors.Is(err, p2p.ErrClosed):
		err = ErrClosed
	case err == nil && out != nil:
		err = outcomeError(out)
	}
	if err != nil {
		return out, &OpError{Op: op, ID: id, Err: err}
	}
	return out, nil
}

// observe receives every event on the core's goroutine. It must not block.
func (n *Node) observe(ev env.Event) {
	switch ev := ev.(type) {
	case *env.Ready:
		n.values.Joined()
		n.becomeReady()
		n.presence.Check()
		n.catalogs.Changed()
		routingLogger.Infow("active member", "network", n.settings.network, "node", n.id)
	case *env.NeighborChanged:
		routingLogger.Debugw("neighbor", "network", n.settings.network, "node", ev.Peer, "state", ev.State)
		n.neighborChanged(ev)
	case *env.Stored:
		n.watches.PointersChanged(ev.GUID)
	case *env.Removed:
		n.watches.PointersChanged(ev.GUID)
	case *env.CatalogChanged:
		n.catalogs.Changed()
		n.watches.AnyPointerChanged()
	case *env.RepublishLag:
		logger.Warnw("republishing is behind schedule", "network", n.settings.network,
			"late", ev.Late, "spare", ev.Spare, "objects", ev.Served)
	}
}

// neighborChanged tells the services that place data on neighbors about a change.
func (n *Node) neighborChanged(ev *env.NeighborChanged) {
	if ev.State == env.NeighborSuspected || ev.State == env.NeighborDead || ev.State == env.NeighborCutOff {
		n.fanout.NeighborFailed()
	}
	if ev.State == env.NeighborSuspected || ev.State == env.NeighborAlive {
		return
	}
	n.catalogs.Changed()
	n.watches.NeighborChanged(ev.Peer)
	n.values.NeighborsChanged(ev.State == env.NeighborJoined)
	if n.member != nil {
		n.member.NeighborChanged(ev.Peer)
	}
}
