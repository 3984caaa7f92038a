package tapestry

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/multiformats/go-multiaddr"
	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/service/guests"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// ProvidersApp, "providers", is the application under which [Routing] provides and finds content.
// All users of Routing in an overlay share it.
const ProvidersApp AppID = publisher.ProvidersApp

// Routing adapts a [Node] to libp2p's routing interfaces, for use with Bitswap, discovery, routed
// hosts and composed routers:
//
//	node, _ := tapestry.New(host)
//	discovery := drouting.NewRoutingDiscovery(node.Routing())
//
// Content is keyed by its multihash, so CIDs that differ only in version or codec are equivalent.
//
// Lookups and PutValue wait within their contexts while the node is busy, and are repeated up to
// twice after an indeterminate result. If the context has no deadline, each attempt gets
// [DefaultTimeout], and so do all retries at a busy peer. Calls that still fail are logged, and
// counted in Status.RoutingFailures.
//
// A Routing is safe for concurrent use. All Routings of a node share the background queue of
// [Routing.StartProviding] and related methods. The caller remains responsible for closing the
// node.
type Routing struct{ node *Node }

var _ routing.Routing = (*Routing)(nil)

// Routing returns the node's implementation of libp2p's routing interfaces.
func (n *Node) Routing() *Routing { return &Routing{n} }

// WithProvideTTL makes the announcements of [Routing.Provide] and [Routing.ProvideMany] expire
// after ttl unless they are repeated, as those of kad-dht do after 48 hours. Use it with code that
// never calls [Routing.Withdraw], such as boxo's provider system and libp2p's discovery. ttl is at
// least a second, or 0 for the default, which is that nothing expires.
//
// The node withdraws expired content within about a minute. With a datastore, deadlines survive
// restarts, and time passes while the node is stopped. Starting without the option discards them.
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
// has a datastore. Repeating it sends nothing. If announce is false, Provide does nothing, because
// the node keeps no local-only provider records.
func (r *Routing) Provide(ctx context.Context, c cid.Cid, announce bool) error {
	if !c.Defined() {
		return routingError("provide", errUndefined)
	}
	if !announce {
		return nil
	}
	return publicError(r.node.services.Publisher.Provide(ctx, GUIDFromMultihash(c.Hash())))
}

var errUndefined = fmt.Errorf("%w: an undefined CID", ErrOption)

// Withdraw undoes [Routing.Provide], so that lookups for c no longer return this host.
func (r *Routing) Withdraw(ctx context.Context, c cid.Cid) error {
	if !c.Defined() {
		return routingError("withdraw", errUndefined)
	}
	return r.node.UnpublishObject(ctx, GUIDFromMultihash(c.Hash()), ProvidersApp)
}

// ProvideMany is like [Routing.Provide] for many multihashes, which it publishes in batches.
func (r *Routing) ProvideMany(ctx context.Context, keys []multihash.Multihash) error {
	if slices.ContainsFunc(keys, func(k multihash.Multihash) bool { return len(k) == 0 }) {
		return routingError("provide", errNoKey)
	}
	guids := make([]GUID, len(keys))
	for i, k := range keys {
		guids[i] = GUIDFromMultihash(k)
	}
	_, err := r.node.services.Publisher.ProvideMany(ctx, guids, publisher.Observer{})
	return publicError(err)
}

// FindProvidersAsync sends the providers of c on the returned channel as they are found. It closes
// the channel after count providers (0 means no limit), when the lookup ends or fails, or when ctx
// is done. The providers' addresses are added to the host's peerstore.
//
// Replies from nearby nodes arrive first. Within a reply, providers are sorted by expected time to
// a first response: one round trip for a connected host, three for any other. If count is positive
// and this host is a provider, it is sent last.
//
// A provider that crashed may be returned for up to two minutes. In contrast, [Node.LocateObject]
// measures candidates and returns the responsive ones first.
func (r *Routing) FindProvidersAsync(ctx context.Context, c cid.Cid, count int) <-chan peer.AddrInfo {
	found := make(chan peer.AddrInfo)
	if !c.Defined() {
		close(found)
		return found
	}
	go func() {
		defer close(found)
		var sent int
		var own peer.AddrInfo
		send := func(info peer.AddrInfo) (more bool) {
			select {
			case found <- info:
			case <-ctx.Done():
				return false
			case <-r.node.overlay.Closed():
				return false
			}
			sent++
			return sent != count
		}
		providers := r.node.LocateObject(ctx, GUIDFromMultihash(c.Hash()), ProvidersApp, All())
		for replica, err := range overlay.RetrySeq(ctx, r.node.overlay.Retrier, providers) {
			if err != nil {
				break // The interface cannot report errors; the caller sees the closed channel.
			}
			if replica.ID == r.node.overlay.Self && count > 0 {
				own = replica.Peer
				continue
			}
			r.remember(replica.Peer)
			if !send(replica.Peer) {
				return
			}
		}
		if own.ID != "" {
			send(own)
		}
	}()
	return found
}

// retry runs call as described at [Routing].
func retry[T any](ctx context.Context, r *Routing, call func() (T, error)) (result T, err error) {
	err = r.node.overlay.Retrier.Do(ctx, func() error {
		result, err = call()
		return publicError(err)
	})
	return result, err
}

// remember adds a peer's addresses to the peerstore, so that callers can dial it by ID as they can
// with other routing systems.
func (r *Routing) remember(info peer.AddrInfo) {
	if info.ID != r.node.overlay.Host.ID() {
		r.node.overlay.Host.Peerstore().AddAddrs(info.ID, info.Addrs, peerstore.TempAddrTTL)
	}
}

// Bootstrap starts joining the overlay in the background, and retries until it succeeds or the node
// closes. It uses the sources given to [WithSeeds] or [Node.SetSeeds], the saved neighbors, and the
// peers of this overlay to which the host is or becomes connected. It does nothing if the node is
// already a member, which needs no periodic bootstrapping. Until the join has succeeded, other
// calls wait for it within their contexts.
//
// If the node knows of no other, it founds an overlay when a second node joins through it. Without
// sources, calls fail with [ErrNotJoined] until then. [Node.Join] with seeds can still follow; if
// the node has founded an overlay by then, the two overlays merge.
func (r *Routing) Bootstrap(context.Context) error {
	return publicError(r.node.overlay.Bootstrap())
}

// Ready reports whether the node is an active member of an overlay.
func (r *Routing) Ready() bool { return r.node.overlay.Joined() }

// routingError wraps an error of a Routing method that concerns no particular ID.
func routingError(op string, err error) error { return &OpError{Op: op, Err: err} }

// StartProviding queues keys to be provided until they are withdrawn, and returns immediately. The
// queue is processed once the node is a member. Keys that are already provided are skipped, unless
// force is set.
//
// Failures are retried with a backoff from one second to one minute. A later call for a key
// replaces any pending call for that key. Keys that are still queued when the node stops are not
// persisted; [Routing.ProvideMany] returns only after its keys are.
func (r *Routing) StartProviding(force bool, keys ...multihash.Multihash) error {
	if force {
		return r.order(publisher.PublishAgain, keys)
	}
	return r.order(publisher.Publish, keys)
}

// StopProviding queues keys to be withdrawn, and returns immediately. Lookups stop returning this
// host as soon as the withdrawal completes, without waiting for a record to expire.
//
// With a datastore, [Node.Shutdown] and [Node.Close] persist the withdrawals that are still queued,
// or return an error. A crash loses them.
func (r *Routing) StopProviding(keys ...multihash.Multihash) error {
	return r.order(publisher.Withdraw, keys)
}

// ProvideOnce is like [Routing.StartProviding], but provides the keys only for [OnceLife] or until
// the node stops, and does not persist them. A key that is already provided for longer stays so.
func (r *Routing) ProvideOnce(keys ...multihash.Multihash) error {
	return r.order(publisher.PublishOnce, keys)
}

// OnceLife, one hour, is how long [Routing.ProvideOnce] provides a key.
const OnceLife = publisher.OnceTTL

// Clear drops the keys that are queued to be provided, and returns their number. Keys that are
// already provided are not affected.
func (r *Routing) Clear() int { return r.node.services.Publisher.Queue.Clear() }

// RefreshSchedule immediately retries the queued operations that have failed.
func (r *Routing) RefreshSchedule() error {
	if !r.node.services.Publisher.Queue.Retry() {
		return routingError("refresh schedule", ErrClosed)
	}
	return nil
}

// Close stops the background queue of StartProviding, StopProviding and ProvideOnce. Provided keys
// stay provided until the node stops. Close does not close the node.
func (r *Routing) Close() error {
	r.node.services.Publisher.Queue.StopLanes(publisher.Providing)
	return nil
}

var errNoKey = fmt.Errorf("%w: an empty multihash", ErrOption)

func (r *Routing) order(o publisher.Order, keys []multihash.Multihash) error {
	gs := make([]GUID, len(keys))
	for i, k := range keys {
		if len(k) == 0 {
			return routingError("provide", errNoKey)
		}
		gs[i] = GUIDFromMultihash(k)
	}
	if !r.node.services.Publisher.Queue.Add(o, publisher.ProvidersApp, gs...) {
		return routingError("provide", ErrClosed)
	}
	return nil
}

// FindPeer returns the addresses of p. If p is connected to this host, they come from the
// peerstore. Otherwise FindPeer queries the overlay for addresses signed by p. The error is
// routing.ErrNotFound if p is not a member, a client or a guest in the overlay.
func (r *Routing) FindPeer(ctx context.Context, p peer.ID) (peer.AddrInfo, error) {
	info, err := retry(ctx, r, func() (peer.AddrInfo, error) { return r.node.services.Peers.Find(ctx, p) })
	if err == nil {
		r.remember(info)
	}
	return info, err
}

// ClosestPeers returns the distinct roots of the content c with their signed addresses, in salt
// order. There are at most as many as set by [WithRoots]. Unresponsive roots are omitted; the call
// fails only if no root responds.
func (r *Routing) ClosestPeers(ctx context.Context, c cid.Cid) ([]peer.AddrInfo, error) {
	if !c.Defined() {
		return nil, routingError("closest peers", errUndefined)
	}
	return retry(ctx, r, func() ([]peer.AddrInfo, error) { return r.node.services.Peers.Roots(ctx, GUIDFromMultihash(c.Hash())) })
}

// WithGuests lets the node publish content on behalf of guests: delegated providers, such as Kubo
// instances, that are not nodes themselves and submit signed records through [Node.PublishFor]. The
// node accepts up to the given number of objects, at most a quarter of them from one guest. The
// default is 0. It requires [WithDatastore].
func WithGuests(objects int) Option {
	return func(s *settings) error {
		if objects < 0 {
			return fmt.Errorf("WithGuests(%d): want a number of objects", objects)
		}
		s.guests.MaxObjects = objects
		return nil
	}
}

// A SignedProvider is a record signed by a provider. Payload holds the exact bytes of the payload
// of a PUT /routing/v1/providers request (IPIP-526): the provider's content, addresses and validity
// period.
type SignedProvider struct {
	Payload   []byte
	Signature []byte
}

// ErrWord means that a provider's record is malformed, is not signed by that provider, or has
// expired.
var ErrWord = guests.ErrInvalidRecord

// PublishFor publishes the content listed in a guest's signed record, and keeps it published until
// the record expires at the returned time. Lookups for the content return the guest and its
// addresses, and [Routing.FindPeer] finds the guest.
//
// The error is [ErrWord] if the record is invalid, and routing.ErrNotSupported if the node was
// created without [WithGuests].
func (n *Node) PublishFor(ctx context.Context, p SignedProvider) (until time.Time, err error) {
	if n.settings.guests.MaxObjects == 0 {
		return until, &OpError{Op: "publish for", Err: routing.ErrNotSupported}
	}
	return publicResult(n.services.Guests.PublishFor(ctx, &wire.GuestWord{Payload: p.Payload, Signature: p.Signature}))
}

// WithDelegations enables [Node.Delegate], which publishes on behalf of a provider that is not a
// node, such as a Kubo instance on the same host. It requires [WithDatastore].
func WithDelegations() Option {
	return func(s *settings) error {
		s.guests.Delegations = true
		return nil
	}
}

// A Delegation publishes content on behalf of a provider that is not a node. Lookups return the
// provider, with the addresses that it has signed. A Delegation is safe for concurrent use, and
// does not survive a restart of the node.
type Delegation struct {
	node  *Node
	key   crypto.PubKey
	peer  peer.ID
	state *guests.Delegation
}

// Delegate returns the Delegation for the provider with the given key, and creates it if necessary.
// Lookups do not return the provider until [Delegation.Renew] is called. The error is
// routing.ErrNotSupported if the node was created without [WithDelegations].
func (n *Node) Delegate(key crypto.PubKey) (*Delegation, error) {
	if !n.settings.guests.Delegations {
		return nil, &OpError{Op: "delegate", Err: routing.ErrNotSupported}
	}
	id, err := peer.IDFromPublicKey(key)
	if err != nil {
		return nil, &OpError{Op: "delegate", Err: fmt.Errorf("%w: %w", ErrOption, err)}
	}
	d, _ := n.delegations.LoadOrStore(id, &Delegation{node: n, key: key, peer: id, state: n.services.Guests.Delegation(id)})
	return d.(*Delegation), nil
}

// Payload returns the bytes that the provider must sign to authorize this node and to advertise
// addrs for the duration life. The provider signs them with the key of its peer ID, in the manner
// of `ipfs key sign`.
func (d *Delegation) Payload(addrs []multiaddr.Multiaddr, life time.Duration) ([]byte, error) {
	return guests.DelegationPayload(d.key, peer.AddrInfo{ID: d.peer, Addrs: addrs}, d.node.overlay.Self, time.Now(), life)
}

// Renew installs a signed [Delegation.Payload]. Lookups return the provider until the payload
// expires.
func (d *Delegation) Renew(p SignedProvider) error {
	w, err := guests.Open(&wire.GuestWord{Payload: p.Payload, Signature: p.Signature}, time.Now())
	if err == nil && (w.Peer.ID != d.peer || w.Delegate != d.node.overlay.Self) {
		err = fmt.Errorf("%w: it is not a delegation from %s to this node", ErrWord, d.peer)
	}
	if err != nil {
		return &OpError{Op: "delegate", Err: err}
	}
	d.state.SetRecord(&w)
	return nil
}

// Hide omits the provider from lookups until the next Renew. Its objects stay published, so that a
// short outage needs no republishing.
func (d *Delegation) Hide() { d.state.SetRecord(nil) }

// Publish sets the provider's complete list of objects. It publishes new objects in the given
// order, and withdraws objects that are no longer listed. An empty list withdraws everything.
func (d *Delegation) Publish(ctx context.Context, has []GUID) error {
	_, err := d.Sync(ctx, func(yield func(GUID, error) bool) {
		for _, g := range has {
			if !yield(g, nil) {
				return
			}
		}
	})
	return err
}

// Sync is like [Delegation.Publish] for a list that is streamed, and returns the number of distinct
// objects in it. It reads the whole list before it waits for the network, and keeps about 27 bytes
// per object. If has yields an error, Sync returns that error, and publishes and withdraws nothing.
func (d *Delegation) Sync(ctx context.Context, has iter.Seq2[GUID, error]) (objects int, err error) {
	if err := d.node.overlay.CheckNotDraining(GUID{}); err != nil {
		return 0, publicError(err)
	}
	return publicResult(d.state.Sync(ctx, has))
}

// Missing returns the number of the provider's objects that are not published, and its total number
// of objects.
func (d *Delegation) Missing() (missing, of int) { return d.state.Missing() }
