package tapestry

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/publish"
)

// DefaultTimeout, 10 s, is the timeout of a call whose context has no deadline.
const DefaultTimeout = overlay.DefaultTimeout

// A Node is a participant in an overlay, attached to a libp2p host. It is safe for concurrent use.
type Node struct {
	// No field or method leads to the type of the overlay or of a feature; see stack.Slot.
	stackSlot
	host     host.Host
	id       ID
	settings settings

	emitters  *eventEmitters
	tracing   sync.WaitGroup
	plugin    pluginState
	closeOnce sync.Once
	closeErr  error

	delegationsMu sync.Mutex
	delegations   map[peer.ID]*Delegation

	mu      sync.Mutex // may be held while files are written
	secrets []string   // nil if the overlay has none
	owned   ownedState // nil unless the node comes from Open
}

type stackSlot = stack.Slot

func overlayOf(n *Node) *overlay.Node { return stack.Of(n).Overlay }

// New creates a node on the host h. The node belongs to no overlay until [Node.Join] is called, so
// handlers can be registered first. A program without a host of its own uses [Open].
//
// The caller keeps ownership of the host, and must close the node before closing the host. If New
// fails, it leaves nothing running.
//
// The node obeys the host's gater, resolver and limits. It adds addresses that expire within an
// hour, and announces none that the AddrsFactory would remove. Close removes its handlers, tags and
// protections, and leaves the connections open.
//
// With [HostOptions], the node protects all connections that it needs from the connection manager.
// Otherwise, it protects those to:
//   - its leaf set, the top two levels of its neighbor map, and a client's routers, at most 46;
//   - the services that it has dialed;
//   - other members except backups, up to half the low-water mark, but at least 40;
//   - clients, up to half the low-water mark;
//   - callers of its services and large transfers, up to half the low-water mark.
//
// Without [NATOptions] or HostOptions, the node closes no connection, so one to a crashed host
// lasts 30 to 40 s. With them, it closes those that are broken or superseded, or lead to a removed
// host.
//
// After ten failed tests of one IPv4 address or IPv6 /56, the node makes only one in 6 s, so that
// libp2p's default rate limit admits the peer when it returns. That does not apply with HostOptions
// or NullResourceManager.
func New(h host.Host, opts ...Option) (*Node, error) {
	s, err := collect(opts)
	if err == nil && h == nil {
		err = fmt.Errorf("%w: the host is nil", ErrOption)
	}
	if err != nil {
		return nil, &OpError{Op: "new", Err: err}
	}
	n, err := newNode(h, s)
	if err == nil {
		err = n.runSetups()
	}
	if err != nil {
		return nil, &OpError{Op: "new", Err: err}
	}
	return n, nil
}

func newNode(h host.Host, s settings) (*Node, error) {
	if s.validator == nil {
		s.validator = defaultValidator(h.Peerstore())
	}
	s.validator = maps.Clone(s.validator)
	maps.Copy(s.validator, s.validators)
	o := overlay.New(overlay.Config{
		Host: nodehost.New(h, s.network), Network: s.network, Zone: s.zone, Roots: s.roots, Acks: s.acks,
		Store: s.store, Signed: s.signed, Trusting: s.trusting, NoJoinWait: s.noJoinWait, Standalone: s.standalone, Spans: s.spans,
	})
	services, segments, err := stack.Open(context.Background(), o, stack.Config{
		Publisher: publisher.Config{MaxServed: s.limits.WithDefaults().Served, Separate: s.separate, ProvideTTL: s.provideTTL},
		Fanout:    s.fanout, Guests: s.guests, Validator: s.validator, Access: s.accessConfig(), Private: s.isPrivate(),
		Overlay: s.overlayTag(),
	})
	if err != nil {
		return nil, err
	}
	emitters, err := newEventEmitters(h.EventBus())
	if err != nil {
		return nil, err
	}
	err = o.Start(p2p.Config{
		Mode: s.mode.hostMode(), Guests: s.guests.Enabled(), Seeds: combineSources(s.seeds), Founding: s.founding,
		Allow: s.allow, Admission: s.admission, Secret: s.secret, Roster: services.Access.Keeper,
		NAT: s.natConfig(), BulkConns: s.bulkConns, WeightOffset: s.weightOffset,
		Tamper: s.tamper, RoutedOnly: s.tracer != nil || s.tamper != nil,
		Observe: services.Observe, MayPublish: services.Publisher.MayPublish,
		Node: node.Config{
			Links: links.Config{Cap: s.maxLinks}, Pointers: s.limits,
			Publish: publish.Config{FromLastRun: services.Publisher.AwaitingReplay()}, Segments: segments,
		},
	})
	if err != nil {
		return nil, errors.Join(err, emitters.close())
	}
	n := &Node{stackSlot: stack.NewSlot(services, publicError), host: h, id: o.Self, settings: s, emitters: emitters}
	n.delegations = map[peer.ID]*Delegation{}
	n.plugin.unannounced = lru.MustNew[GUID, time.Time](s.limits.WithDefaults().Served)
	n.emitEvents()
	n.trace(s.tracer)
	services.Start()
	if s.secret != nil {
		n.secrets = s.secret.Secrets
	}
	return n, nil
}

// overlayTag summarizes who may join the node's overlay. It is too short to reveal a secret.
func (s *settings) overlayTag() string {
	var secret string
	if s.secret != nil {
		secret = s.secret.Secrets[0]
	}
	return GUIDFromBytes(fmt.Appendf(nil, "%t/%s", s.isPrivate(), secret)).Short()
}

// runSetups calls the functions of WithSetup, and closes n if one fails.
func (n *Node) runSetups() error {
	for _, setup := range n.settings.setups {
		if err := setup(n); err != nil {
			return errors.Join(fmt.Errorf("WithSetup: %w", err), n.Close())
		}
	}
	return nil
}

// Host returns the node's libp2p host, for example to subscribe to events.
func (n *Node) Host() host.Host { return n.host }

// ID returns the node's identifier, which is [NodeIDFromPeer] of its host's peer ID.
func (n *Node) ID() ID { return n.id }

// A State is a stage in the life cycle of a [Node]. A node passes through the states in order, and
// may skip some. The only step back is from StateJoining to StateNew, when a join fails.
// docs/library/calls.md has a table of what each call does in each state.
type State uint8

// The states of a node.
const (
	StateNew      State = iota // not in an overlay; calls that need one fail with ErrNotJoined
	StateJoining               // Join or Routing.Bootstrap is in progress; calls wait for it
	StateActive                // a member or a client of an overlay
	StateDraining              // like StateActive, but Drain, Leave or Shutdown has been called
	StateLeft                  // Leave has returned; calls fail with ErrLeft
	StateClosed                // Close has been called; calls fail with ErrClosed
)

var stateNames = [...]string{"new", "joining", "active", "draining", "left", "closed"}

// String returns the state's name in lower case, such as "active".
func (s State) String() string {
	if int(s) < len(stateNames) {
		return stateNames[s]
	}
	return fmt.Sprintf("State(%d)", s)
}

// State returns the node's current stage in its life cycle.
func (n *Node) State() State { return State(overlayOf(n).State()) }

// Shutdown stops the node gracefully, so that a rolling restart fails no request. In order, it
//
//  1. withdraws the node's objects, as [Node.Drain] does;
//  2. waits for the handlers, the stream handlers and this node's own calls that are running;
//  3. resigns all leaderships and hands over the data stored for others;
//  4. leaves the overlay, and closes the node.
//
// If ctx has a deadline, the first two steps get two thirds of the time. Without one, Shutdown
// waits for stream handlers indefinitely, like http.Server.Shutdown. The error describes the steps
// that were cut short. In any case the node is closed when Shutdown returns. A stalled disk delays
// that by a few seconds past the deadline; see [Node.Close].
//
// If the error says that no neighbor could take over the stored values, this node may have their
// only copy. Keep its datastore, and start it again.
//
// Shutdown must not be called from a handler.
func (n *Node) Shutdown(ctx context.Context) error {
	if overlayOf(n).IsClosed() {
		return &OpError{Op: "shutdown", Err: ErrClosed}
	}
	errs := stack.Of(n).Shutdown(ctx)
	errs = append(errs, n.close(ctx))
	return opError("shutdown", errors.Join(errs...))
}

// Drain prepares the node for shutdown by withdrawing everything that it publishes. Lookups stop
// returning the node, but it remains a member and keeps routing for others. Later attempts to
// publish fail with [ErrDraining].
//
// Unlike [Node.UnpublishObject], Drain leaves the datastore unchanged, so the node republishes its
// objects after a restart. Drain may be called again after a failure.
func (n *Node) Drain(ctx context.Context, opts ...BulkOption) (UnpublishReport, error) {
	r, err := stack.Of(n).Drain(ctx, observerOf(opts))
	return UnpublishReport{r.Done, appendFailures(nil, r), r.Failed - len(r.Failures), Cost(r.Cost)}, publicError(err)
}

// Leave removes the node from the overlay gracefully, within ctx's deadline. It waits up to two
// seconds for running handlers and calls. It then resigns all leaderships, hands over the data
// stored for others, withdraws the node's objects and notifies the neighbors. Even if Leave returns
// an error, the node has left and can only be closed. [Node.Shutdown] waits longer, and also for
// streams.
//
// Leave does not remove objects from the datastore, so the node republishes them after a restart.
// Use [Node.UnpublishObject] to withdraw an object permanently.
func (n *Node) Leave(ctx context.Context) error { return publicError(stack.Of(n).Leave(ctx)) }

// Close stops the node immediately. Calls in progress fail with [ErrClosed], and the contexts of
// handlers are canceled. When Close returns, all goroutines and handlers of the node have finished,
// so it must not be called from a handler. Further calls of Close return the same result.
//
// The exception is a call into a stalled datastore: Close cancels its context, and waits about a
// second for it. A node from [Open] waits up to [DefaultTimeout] for its directory, and then fails
// with [ErrDatastore]. The directory stays locked until the disk responds.
//
// Close spends up to half a second on releasing the node's leaderships, and as long on telling
// its neighbors that it stops on purpose. They treat the node as failed, but do not search for it;
// see [NeighborEvent]. [Node.Shutdown] stops a node gracefully.
func (n *Node) Close() error { return n.close(context.Background()) }

// close implements Close. ctx bounds the wait for the directory of a node from Open.
func (n *Node) close(ctx context.Context) error {
	n.closeOnce.Do(func() {
		n.closeErr = stack.Of(n).Close()
		n.tracing.Wait()
		n.emitters.wait()
		n.closeErr = errors.Join(n.closeErr, n.release(ctx))
	})
	return n.closeErr
}
