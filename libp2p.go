package tapestry

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/multiformats/go-multihash"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
)

// ProvidersApp is the application under which [Routing] provides and finds content. All users of
// Routing in an overlay share it.
const ProvidersApp AppID = "providers"

// Routing adapts a [Node] to libp2p's routing interfaces, for use with Bitswap, discovery, routed
// hosts and composed routers:
//
//	node, _ := tapestry.New(host)
//	discovery := drouting.NewRoutingDiscovery(node.Routing())
//
// Content is keyed by its multihash, so CIDs that differ only in version or codec are equivalent.
//
// A Routing is safe for concurrent use. All Routings of a node share the background queue of
// [Routing.StartProviding] and related methods. The caller remains responsible for closing the
// node.
type Routing struct{ node *Node }

var _ routing.Routing = (*Routing)(nil)

// Routing returns the node's implementation of libp2p's routing interfaces.
func (n *Node) Routing() *Routing { return &Routing{n} }

// Provide announces that this host has the content c. The announcement lasts until
// [Routing.Withdraw], and survives restarts if the node has a datastore. If announce is false,
// Provide does nothing, because the node keeps no local-only provider records.
func (r *Routing) Provide(ctx context.Context, c cid.Cid, announce bool) error {
	if !c.Defined() {
		return routingError("provide", errUndefined)
	}
	if !announce {
		return nil
	}
	return r.node.PublishObject(ctx, GUIDFromMultihash(c.Hash()), ProvidersApp)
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
	_, err := r.node.PublishObjects(ctx, ProvidersApp, func(yield func(GUID) bool) {
		for _, k := range keys {
			if !yield(GUIDFromMultihash(k)) {
				return
			}
		}
	})
	return err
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
		sent, own := 0, peer.AddrInfo{}
		send := func(info peer.AddrInfo) (more bool) {
			select {
			case found <- info:
			case <-ctx.Done():
				return false
			case <-r.node.life.closed:
				return false
			}
			sent++
			return sent != count
		}
		for replica, err := range r.node.LocateObject(ctx, GUIDFromMultihash(c.Hash()), ProvidersApp, All()) {
			if err != nil {
				break // The interface cannot report errors; the caller sees the closed channel.
			}
			if replica.ID == r.node.id && count > 0 {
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

// remember adds a peer's addresses to the peerstore, so that callers can dial it by ID as they can
// with other routing systems.
func (r *Routing) remember(info peer.AddrInfo) {
	if info.ID != r.node.host.ID() {
		r.node.host.Peerstore().AddAddrs(info.ID, info.Addrs, peerstore.TempAddrTTL)
	}
}

// Bootstrap starts joining the overlay in the background through the sources given to [WithSeeds],
// and retries until it succeeds or the node closes. It does nothing if the node is already a
// member, or has no sources; use [Node.Join] in the latter case. A member needs no periodic
// bootstrapping.
//
// Until the join has succeeded, other calls wait for it within their contexts.
func (r *Routing) Bootstrap(context.Context) error {
	n := r.node
	if !n.life.beginJoin() {
		return routingError("bootstrap", n.life.stopError())
	}
	if len(n.settings.seeds) == 0 || !n.bootstrapping.CompareAndSwap(false, true) {
		n.life.endJoin()
		return nil
	}
	go func() {
		defer n.life.endJoin()
		defer n.bootstrapping.Store(false)
		for ctx := n.life.joins.Context(); !r.Ready() && n.join(ctx, nil) != nil && job.Sleep(ctx, time.Second); {
		}
	}()
	return nil
}

// Ready reports whether the node is an active member of an overlay.
func (r *Routing) Ready() bool {
	s := r.node.Status()
	return s.Ready || s.Isolated
}

// routingError wraps an error of a Routing method that concerns no particular ID.
func routingError(op string, err error) error { return &OpError{Op: op, Err: err} }

// StartProviding queues keys to be provided as by [Routing.Provide], and returns immediately. The
// queue is processed once the node is a member. Keys that are already provided are skipped, unless
// force is set.
//
// Failures are retried with a backoff from one second to one minute. A later call for a key
// replaces any pending call for that key.
func (r *Routing) StartProviding(force bool, keys ...multihash.Multihash) error {
	if force {
		return r.order(publisher.PublishAgain, keys)
	}
	return r.order(publisher.Publish, keys)
}

// StopProviding queues keys to be withdrawn, and returns immediately. Lookups stop returning this
// host as soon as the withdrawal completes, without waiting for a record to expire.
func (r *Routing) StopProviding(keys ...multihash.Multihash) error {
	return r.order(publisher.Withdraw, keys)
}

// ProvideOnce is like [Routing.StartProviding], but provides the keys only for [OnceLife] or until
// the node stops, and does not persist them. A key that is already provided permanently stays so.
func (r *Routing) ProvideOnce(keys ...multihash.Multihash) error {
	return r.order(publisher.PublishOnce, keys)
}

// OnceLife is how long [Routing.ProvideOnce] provides a key.
const OnceLife = time.Hour

// Clear drops the keys that are queued to be provided, and returns their number. Keys that are
// already provided are not affected.
func (r *Routing) Clear() int { return r.node.schedule.Clear() }

// RefreshSchedule immediately retries the queued operations that have failed.
func (r *Routing) RefreshSchedule() error {
	if !r.node.schedule.Retry() {
		return routingError("refresh schedule", ErrClosed)
	}
	return nil
}

// Close stops the background queue of StartProviding, StopProviding and ProvideOnce. Provided keys
// stay provided until the node stops. Close does not close the node.
func (r *Routing) Close() error {
	r.node.schedule.Stop()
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
	if !r.node.schedule.Add(o, gs) {
		return routingError("provide", ErrClosed)
	}
	return nil
}

// scheduleNode implements publisher.ScheduleNode.
type scheduleNode struct{ *Node }

func (n scheduleNode) NotProvided(gs []GUID) []GUID {
	served, missing := n.publisher.SplitServed(publisher.Keys(string(ProvidersApp), gs))
	for _, key := range served {
		if n.guests != nil && !n.guests.SelfProvides(context.Background(), key.GUID) {
			missing = append(missing, key)
		}
	}
	return publisher.GUIDs(missing)
}

func (n scheduleNode) Provide(ctx context.Context, gs []GUID, each func(GUID, error)) error {
	p := n.publisher
	op := foreach.Operation{One: p.Publish, Batch: p.PublishBatch, GivesUp: true, Undo: p.UndoPublish}
	return newBulk("publish", []BulkOption{OnEach(each)}).run(ctx, ProvidersApp, slices.Values(gs), op)
}

func (n scheduleNode) ProvideVolatile(ctx context.Context, gs []GUID, each func(GUID, error)) error {
	const op = "provide"
	if n.guests != nil {
		n.guests.AwaitWithdrawals(gs)
	}
	return newBulk(op, []BulkOption{OnEach(each)}).run(ctx, ProvidersApp, slices.Values(gs), n.publisher.VolatilePublishOp(op))
}

func (n scheduleNode) Withdraw(ctx context.Context, gs []GUID, each func(GUID, error)) error {
	op := foreach.Operation{One: n.publisher.Unpublish, Batch: n.publisher.UnpublishBatch}
	return newBulk("unpublish", []BulkOption{OnEach(each)}).run(ctx, ProvidersApp, slices.Values(gs), op)
}
