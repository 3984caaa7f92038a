package tapestry

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry/internal/feature/publisher"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
)

// ProvidersApp, "providers", is the application under which [Routing] provides and finds content.
// All users of Routing in an overlay share it.
const ProvidersApp AppID = publisher.ProvidersApp

// Routing adapts a [Node] to libp2p's routing interfaces, for use with Bitswap, discovery, routed
// hosts and composed routers. [NewRouting] returns one with a node of its own, and [Node.Routing]
// one for a node that the caller starts and closes:
//
//	router, _ := tapestry.NewRouting(host)
//	discovery := drouting.NewRoutingDiscovery(router)
//
// Content is keyed by its multihash, so CIDs that differ only in version or codec are equivalent.
//
// Lookups and PutValue wait within their contexts while the node is busy, and are repeated up to
// twice after an indeterminate result. If the context has no deadline, each attempt gets
// [DefaultTimeout], and so do all retries at a busy peer. Calls that still fail are logged, and
// counted in Status.RoutingFailures. The error of one that has timed out also matches
// context.DeadlineExceeded.
//
// Calls publish the events of routing.RegisterForQueryEvents: SendingQuery and PeerResponse for the
// nodes on a request's path once its reply has arrived, and QueryError for a failed attempt.
//
// A Routing is safe for concurrent use. All Routings of a node share the background queue of
// [Routing.StartProviding] and related methods.
type Routing struct {
	node     *Node
	ownsNode bool // it is the result of NewRouting
}

var _ routing.Routing = (*Routing)(nil)

// Routing returns the node's implementation of libp2p's routing interfaces.
func (n *Node) Routing() *Routing { return &Routing{node: n} }

// WithProvideTTL makes the announcements of [Routing.Provide] and [Routing.ProvideMany] expire
// after ttl unless they are repeated, as those of kad-dht do after 48 hours. Use it with code that
// never calls [Routing.Withdraw], such as boxo's provider system and libp2p's discovery. ttl is at
// least a second, or 0 for no expiry, which is the default except with [NewRouting].
//
// ttl must exceed the interval at which that code repeats its announcements. For libp2p's
// discovery, that is 2 h 37 min.
//
// The node withdraws expired content within about a minute. With a datastore, deadlines survive
// restarts, and time passes while the node is stopped. Starting without the option discards them.
// If the clock jumps ahead by ttl, all announcements end until they are repeated.
//
// Objects of [Node.PublishObject], [Node.PublishObjects] and [Routing.StartProviding] never expire,
// even if Provide announces them too. Whatever was persisted without the option gets a deadline
// only when Provide or ProvideMany announces it. The option does not affect [Routing.ProvideOnce],
// which provides keys for [OnceLife].
func WithProvideTTL(ttl time.Duration) Option {
	return func(s *settings) error {
		if ttl != 0 && ttl < time.Second {
			return fmt.Errorf("WithProvideTTL(%v): want at least a second, or 0 for no expiry", ttl)
		}
		s.provideTTL = ttl
		return nil
	}
}

// Provide announces that this host has the content c. The announcement lasts until
// [Routing.Withdraw] or until it expires (see [WithProvideTTL]), and survives restarts if the node
// has a datastore. Repeating it sends nothing.
//
// If announce is false, only this node's own searches for providers return the host. The node keeps
// the latest Limits.Published such records, in memory.
func (r *Routing) Provide(ctx context.Context, c cid.Cid, announce bool) error {
	if !c.Defined() {
		return opError("provide", errUndefined)
	}
	if !announce {
		r.provideLocally(GUIDFromMultihash(c.Hash()))
		return nil
	}
	return r.call(ctx, func() error { return stack.Of(r.node).Publisher.Provide(ctx, GUIDFromMultihash(c.Hash())) })
}

var errUndefined = fmt.Errorf("%w: an undefined CID", ErrOption)

// Withdraw undoes [Routing.Provide], so that lookups for c no longer return this host.
func (r *Routing) Withdraw(ctx context.Context, c cid.Cid) error {
	if !c.Defined() {
		return opError("withdraw", errUndefined)
	}
	r.node.plugin.unannounced.Remove(GUIDFromMultihash(c.Hash()))
	return r.call(ctx, func() error { return r.node.UnpublishObject(ctx, GUIDFromMultihash(c.Hash()), ProvidersApp) })
}

// ProvideMany is like [Routing.Provide] for many multihashes, which it publishes in batches.
func (r *Routing) ProvideMany(ctx context.Context, keys []multihash.Multihash) error {
	guids, err := guidsOf(keys)
	if err != nil {
		return err
	}
	return r.call(ctx, func() error {
		_, err := stack.Of(r.node).Publisher.ProvideMany(ctx, guids, publisher.Observer{})
		return err
	})
}

// FindProvidersAsync sends the providers of c on the returned channel as they are found. It closes
// the channel after count providers (0 means no limit), when the lookup ends or fails, or when ctx
// is done. If the lookup has run out of time, ctx.Err() is not nil by then. The providers'
// addresses are added to the host's peerstore.
//
// Replies from nearby nodes arrive first. Within a reply, providers are sorted by expected time to
// a first response: one round trip for a connected host, three for any other. If count is positive
// and this host is a provider, it is sent last. If there are more than count, those after the first
// are drawn from the about equally near ones, so that repeated searches meet them all. For the
// second half of count, these include all within three times the lookup's own round trip.
//
// A provider that crashed may be returned for up to two minutes. In contrast, [Node.LocateObject]
// measures candidates and returns the responsive ones first.
//
// If a node from [NewRouting] finds nothing before it has reached its seeds, the call waits for
// them until ctx is done, or without a deadline for [DefaultTimeout] after its lookup has failed.
func (r *Routing) FindProvidersAsync(ctx context.Context, c cid.Cid, count int) <-chan peer.AddrInfo {
	return sendAll(ctx, r, r.providers(ctx, c, true, max(count, 0)), count)
}

// FindProviders returns all providers of c, in the order of [Routing.FindProvidersAsync]. Content
// without a provider is no error. If the lookup finds none and has no definite result, the error is
// [ErrUnknown]. A list that may lack providers, as when there are over 128, is returned together
// with [ErrIncomplete].
func (r *Routing) FindProviders(ctx context.Context, c cid.Cid) (all []peer.AddrInfo, _ error) {
	for info, err := range r.providers(ctx, c, false, 0) {
		if err != nil {
			return all, err
		}
		all = append(all, info)
	}
	return all, nil
}

// providers iterates over the providers of c. The only error after one is ErrIncomplete.
// count is the number that the caller wants, or 0 for all. See retrySeq for patient.
func (r *Routing) providers(ctx context.Context, c cid.Cid, patient bool, count int) iter.Seq2[peer.AddrInfo, error] {
	return func(yield func(peer.AddrInfo, error) bool) {
		if !c.Defined() {
			yield(peer.AddrInfo{}, opError("find providers", errUndefined))
			return
		}
		g := GUIDFromMultihash(c.Hash())
		var self peer.AddrInfo // set while it has yet to be yielded
		if r.providesLocally(g) {
			self = peer.AddrInfo{ID: r.Host().ID(), Addrs: overlayOf(r.node).P2P.Addrs()}
		}
		anyFound := self.ID != ""
		var failure error
		for replica, err := range retrySeq(ctx, r, patient && !anyFound, r.node.LocateObject(ctx, g, ProvidersApp, All(), enough(count))) {
			if err != nil {
				switch {
				case errors.Is(err, ErrNotFound):
				case anyFound && !errors.Is(err, ErrIncomplete):
					failure = opError("find providers", fmt.Errorf("%w: %w", ErrIncomplete, err))
				default:
					failure = err
				}
				break
			}
			if replica.URL != "" { // A store is no peer.
				continue
			}
			anyFound = true
			if replica.Peer.ID == r.Host().ID() {
				if self = replica.Peer; count > 0 {
					continue
				}
				self = peer.AddrInfo{}
			}
			r.remember(replica.Peer)
			if !yield(replica.Peer, nil) {
				return
			}
		}
		if self.ID != "" && !yield(self, nil) {
			return
		}
		if failure != nil {
			yield(peer.AddrInfo{}, failure)
		}
	}
}

// cutShort returns the error of a call with a result, which is nil unless ctx has run out of time.
func cutShort(ctx context.Context, expiry time.Time, op string) error {
	if _, bounded := ctx.Deadline(); ctx.Err() == nil && (!bounded || time.Now().Before(expiry)) {
		return nil
	}
	return opError(op, overlay.Indeterminate(cmp.Or(ctx.Err(), context.DeadlineExceeded)))
}

// StartProviding queues keys to be provided until they are withdrawn, without waiting for the
// network. The queue is processed once the node is a member. Keys that are already provided are
// skipped, unless force is set.
//
// Failures are retried with a backoff from one second to one minute. A later call for a key
// replaces any pending call for that key.
//
// With a datastore, the call returns when the keys are durable, so they survive a crash. That takes
// one synced write for up to 10,000 keys, which concurrent calls share; pass many keys per call. If
// the error is [ErrDatastore], the keys are queued, but a restart may lose them.
func (r *Routing) StartProviding(force bool, keys ...multihash.Multihash) error {
	if force {
		return r.order(publisher.PublishAgain, keys)
	}
	return r.order(publisher.Publish, keys)
}

// StopProviding queues keys to be withdrawn, without waiting for the network. Lookups stop
// returning this host when the withdrawal completes, without waiting for a record to expire.
//
// With a datastore, the keys are persisted like those of [Routing.StartProviding].
func (r *Routing) StopProviding(keys ...multihash.Multihash) error {
	for _, k := range keys {
		r.node.plugin.unannounced.Remove(GUIDFromMultihash(k))
	}
	return r.order(publisher.Withdraw, keys)
}

// ProvideOnce is like [Routing.StartProviding], but provides the keys only for [OnceLife] or until
// the node stops, and does not persist them. A key that is already provided for longer stays so,
// and a withdrawal that is still running is not reversed.
func (r *Routing) ProvideOnce(keys ...multihash.Multihash) error {
	return r.order(publisher.PublishOnce, keys)
}

// OnceLife, one hour, is how long [Routing.ProvideOnce] provides a key.
const OnceLife = publisher.OnceTTL

// Clear drops the keys that are queued to be provided, and returns their number. Keys that are
// already provided are not affected.
func (r *Routing) Clear() int { return stack.Of(r.node).Publisher.Clear() }

// RefreshSchedule immediately retries the queued operations that have failed.
func (r *Routing) RefreshSchedule() error {
	if !stack.Of(r.node).Publisher.Queue.Retry() {
		return opError("refresh schedule", ErrClosed)
	}
	return nil
}

var errNoKey = fmt.Errorf("%w: an empty multihash", ErrOption)

// guidsOf returns the GUIDs of keys, none of which may be empty.
func guidsOf(keys []multihash.Multihash) ([]GUID, error) {
	gs := make([]GUID, len(keys))
	for i, k := range keys {
		if len(k) == 0 {
			return nil, opError("provide", errNoKey)
		}
		gs[i] = GUIDFromMultihash(k)
	}
	return gs, nil
}

func (r *Routing) order(o publisher.Order, keys []multihash.Multihash) error {
	gs, err := guidsOf(keys)
	if err != nil {
		return err
	}
	return opError("provide", stack.Of(r.node).Publisher.Enqueue(o, gs))
}
