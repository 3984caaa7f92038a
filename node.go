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
	"github.com/tapestry-dolr/tapestry/internal/service/fanout"
	"github.com/tapestry-dolr/tapestry/internal/service/guests"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher"
	"github.com/tapestry-dolr/tapestry/internal/service/register"
	"github.com/tapestry-dolr/tapestry/internal/service/values"
	"github.com/tapestry-dolr/tapestry/publish"
)

// The loggers of this package: for what is published, and for the node's neighbors. GOLOG_LOG_LEVEL
// sets their levels.
var (
	logger = log.Logger("tapestry/pub")
	routes = log.Logger("tapestry/rt")
)

// DefaultTimeout is how long a call may take if its context has no deadline.
const DefaultTimeout = 10 * time.Second

// Node is a member of an overlay, attached to a libp2p host. Its methods may be called from several
// goroutines at once.
type Node struct {
	id       ID
	host     host.Host
	settings settings
	world    *p2p.Node
	emitters *eventEmitters
	tracing  sync.WaitGroup

	// The services, created by openServices.
	publisher   *publisher.Publisher
	batcher     *publisher.Batcher  // coalesces concurrent calls of PublishObject
	schedule    *publisher.Schedule // runs Routing.StartProviding and related calls
	presence    *publisher.Presence
	fanout      *fanout.Service
	gatherCache *fanout.Cache[Gathered]
	values      *values.Service
	guests      *guests.Service    // nil without WithGuests and WithDelegations
	acceptor    *register.Acceptor // nil without a datastore
	background  *job.Group         // goroutines of registers and of Routing.Bootstrap

	attributes    attributes
	delegations   sync.Map    // peer.ID to *Delegation
	keeps         sync.Map    // by name of a register: whether this node was a member at its last change
	bootstrapping atomic.Bool // by Routing.Bootstrap
	draining      atomic.Bool
	notJoined     atomic.Pointer[error] // why the last Join has failed; nil if it has not
	ready         chan struct{}         // closed when the node is an active member
	readyOnce     sync.Once
	closed        chan struct{} // closed by Close
	closeOnce     sync.Once
	closeErr      error
}

// New attaches a node to h. The node belongs to no overlay until it has joined (Join), but handlers
// can be set before. The caller still owns the host, and closes it after the node.
//
// If New returns an error, nothing that it started is left running. Otherwise Close ends everything
// that it started.
func New(h host.Host, opts ...Option) (*Node, error) {
	s, err := collect(opts)
	if err != nil {
		return nil, &OpError{Op: "new", Err: err}
	}
	n := &Node{
		id: NodeIDFromPeer(h.ID()), host: h, settings: s,
		ready: make(chan struct{}), closed: make(chan struct{}),
	}
	if err := n.openServices(context.Background()); err != nil {
		return nil, &OpError{Op: "new", Err: err}
	}
	if n.emitters, err = newEventEmitters(h.EventBus()); err != nil {
		return nil, &OpError{Op: "new", Err: err}
	}
	n.world, err = p2p.New(h, p2p.Config{
		Network: s.network,
		Zone:    s.zone,
		Mode:    s.mode.worldMode(),
		Guests:  s.hasGuests(),
		Allow:   s.allow, Admission: s.admission,
		Tamper: s.tamper,
		Node: node.Config{
			Links: links.Config{Cap: s.maxLinks}, Roots: s.roots, Acks: s.acks, Pointers: s.limits,
			Publish: publish.Config{FromLastRun: n.publisher.AwaitingReplay()}, Trusting: s.trusting,
		},
		Observe: n.observe,
		Seeds:   lookUp(s.seeds),
		Store:   s.store,
	})
	if err != nil {
		return nil, &OpError{Op: "new", Err: errors.Join(err, n.emitters.close())}
	}
	n.emitEvents()
	n.trace(s.tracer)
	n.startServices()
	return n, nil
}

// ID returns this node's identifier in the overlay, which is NodeIDFromPeer of its host.
func (n *Node) ID() ID { return n.id }

// Join makes this node a member of an overlay. One reachable seed is enough, from seeds or from the
// sources given by WithSeeds. Without any seed the node comes back through neighbors that it
// remembers (WithDatastore), or else starts a new overlay.
//
// Join returns when the overlay has answered. Use WaitReady to wait until this node is responsible
// for its part of the identifiers. While Routing.Bootstrap has the node join, Join waits for that.
func (n *Node) Join(ctx context.Context, seeds ...peer.AddrInfo) error {
	ctx, cancel := n.limit(ctx)
	defer cancel()
	bootstrapping := n.bootstrapping.Load()
	err := n.join(ctx, seeds)
	if bootstrapping && errors.Is(err, ErrBusy) {
		return n.WaitReady(ctx)
	}
	return err
}

// join is Join, and fails with ErrBusy if somebody else has this node join.
func (n *Node) join(ctx context.Context, seeds []peer.AddrInfo) error {
	ctx, cancel := n.limit(ctx)
	defer cancel()
	s := n.begin(ctx, "join", ID{})
	_, err := n.ended("join", ID{}, func() (*env.Outcome, error) { return n.world.Join(ctx, seeds) })
	if n.notJoined.Store(nil); err != nil {
		n.notJoined.Store(&err)
	}
	s.end(nil, nil, err)
	return err
}

// WaitReady waits until this node is an active member: its neighbors have confirmed it, and it
// answers for its part of the identifiers. It waits until ctx ends, even if Join has failed,
// because another Join may succeed.
func (n *Node) WaitReady(ctx context.Context) error {
	select {
	case <-n.ready:
		return nil
	default:
	}
	select {
	case <-n.ready:
		return nil
	case <-n.closed:
		return &OpError{Op: "wait ready", Err: ErrClosed}
	case <-ctx.Done():
		return &OpError{Op: "wait ready", Err: ctx.Err()}
	}
}

// Leave takes this node out of the overlay. It withdraws what the node has published, hands over
// what it stored for others, and tells its neighbors. It takes no longer than ctx allows. After
// Leave the node can only be closed.
//
// With a datastore the node publishes its objects again when it is started again. Only
// UnpublishObject withdraws an object for good.
func (n *Node) Leave(ctx context.Context) error {
	n.stopServices()
	n.world.Settle()
	n.world.Remember()
	_, err := n.do(ctx, "leave", ID{}, func(c env.Call, _ mono.Time) env.Local {
		return &env.LeaveRequest{Call: c}
	})
	return err
}

// Close ends everything that this node does. Calls that are under way return ErrClosed. When Close
// returns, no goroutine of this node is left and none of its handlers runs. Further calls do
// nothing and return the same error.
//
// Close does not tell the overlay. Call Leave first, or the neighbors have to find out by
// themselves.
func (n *Node) Close() error {
	n.closeOnce.Do(func() {
		close(n.closed)
		n.stopServices()
		n.closeErr = n.world.Close()
		n.tracing.Wait()
		n.emitters.wait()
	})
	return n.closeErr
}

// graceMost limits how much earlier than the caller the core gives up. The core's answer says more
// than that time is up, so it should arrive before the caller's deadline.
const graceMost = 100 * time.Millisecond

// do sends a request to the core and waits for its outcome, at most DefaultTimeout if ctx has no
// deadline.
func (n *Node) do(ctx context.Context, op string, id ID, request publisher.Request) (*env.Outcome, error) {
	return n.follow(ctx, op, id, request, func([]env.Replica) bool { return true })
}

// follow is do for a search. It calls found with the replicas as they arrive. If found returns
// false, follow ends without an outcome.
func (n *Node) follow(ctx context.Context, op string, id ID, request publisher.Request, found func([]env.Replica) bool) (*env.Outcome, error) {
	ctx, cancel := n.limit(ctx)
	defer cancel()
	s := n.begin(ctx, op, id)
	out, err := n.ended(op, id, func() (*env.Outcome, error) {
		asked, err := n.ask(ctx, s.followed(request))
		if err != nil {
			return nil, err
		}
		return asked.Follow(ctx, found)
	})
	s.end(n.world.When, out, err)
	return out, err
}

// ask sends a request to the core. ctx must have a deadline.
func (n *Node) ask(ctx context.Context, request publisher.Request) (*p2p.Asked, error) {
	deadline, _ := ctx.Deadline()
	grace := min(graceMost, time.Until(deadline)/10)
	return n.world.Ask(ctx, func(c env.Call, until mono.Time) env.Local { return request(c, until.Add(-grace)) })
}

func (n *Node) isClosed() bool {
	select {
	case <-n.closed:
		return true
	default:
		return false
	}
}

func (n *Node) limit(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, DefaultTimeout)
}

// ended returns the error of a request as an OpError, whether the core could not be asked or the
// outcome says that the request failed.
func (n *Node) ended(op string, id ID, run func() (*env.Outcome, error)) (*env.Outcome, error) {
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

// observe is called with every event, on the goroutine that runs the core. It must not block.
func (n *Node) observe(ev env.Event) {
	switch ev := ev.(type) {
	case *env.Ready:
		n.readyOnce.Do(func() { close(n.ready) })
		n.presence.Check()
		routes.Infow("active member", "network", n.settings.network, "node", n.id)
	case *env.NeighborChanged:
		routes.Debugw("neighbor", "network", n.settings.network, "node", ev.Peer, "state", ev.State)
	case *env.Behind:
		logger.Warnw("objects are published again later than they should be", "network", n.settings.network,
			"late", ev.Late, "spare", ev.Spare, "objects", ev.Served)
	}
}
