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
)

// ProvidersApp is the application of what is provided by way of Routing: all who use it in an
// overlay find each other's content.
const ProvidersApp AppID = "providers"

// Routing is a node as libp2p and what is built on it know a routing system: bitswap, discovery,
// routed hosts, composed routers. Content is known by its multihash, so that CIDs of either version
// and any codec meet. Its methods may be called at the same time; the node stays the caller's to
// close.
//
//	node, _ := tapestry.New(host)
//	discovery := drouting.NewRoutingDiscovery(node.Routing())
//
// What was asked for with StartProviding and its like is done in the background; it is one and the
// same for all Routings of a node.
type Routing struct{ node *Node }

var _ routing.Routing = (*Routing)(nil)

// Routing returns the node as a routing system.
func (n *Node) Routing() *Routing { return &Routing{n} }

// Provide tells the overlay that this host has the content of c, and goes on telling it until
// Withdraw, over restarts too if the node has a datastore. Without announce it does nothing:
// whoever has content need not be told.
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

// Withdraw takes back what Provide has told: nobody is sent to this host for it any more.
func (r *Routing) Withdraw(ctx context.Context, c cid.Cid) error {
	if !c.Defined() {
		return routingError("withdraw", errUndefined)
	}
	return r.node.UnpublishObject(ctx, GUIDFromMultihash(c.Hash()), ProvidersApp)
}

// ProvideMany provides all of these multihashes.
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

// FindProvidersAsync sends who has the content of c, as soon as somebody names them, and closes the
// channel after count of them, when there is nobody else, the search has failed, or ctx has ended.
// A count of 0 means all. Of those named at the same time, whoever can answer soonest comes first:
// a host with a connection takes one round trip, any other three. Answers from near nodes arrive
// first. With a count, this host comes last, if it has the content itself.
// The host can dial whoever was named by the peer ID alone.
//
// A provider that has died without a goodbye may be named for up to two minutes. LocateObject
// measures before it chooses, and names those that answer first.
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
			}
			sent++
			return sent != count
		}
		for replica, err := range r.node.LocateObject(ctx, GUIDFromMultihash(c.Hash()), ProvidersApp, All()) {
			if err != nil {
				break // that there is nobody is no error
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

// remember lets the host dial a peer by its ID, as programs for other routing systems expect.
func (r *Routing) remember(info peer.AddrInfo) {
	if info.ID != r.node.host.ID() {
		r.node.host.Peerstore().AddAddrs(info.ID, info.Addrs, peerstore.TempAddrTTL)
	}
}

// Bootstrap has the node join the overlay in the background, if it has sources of seeds (WithSeeds)
// and is no member. It tries until it succeeds or the node closes. Without sources it does nothing:
// call Join. A member stays one by itself.
func (r *Routing) Bootstrap(context.Context) error {
	n := r.node
	if len(n.settings.seeds) == 0 || !n.bootstrapping.CompareAndSwap(false, true) {
		return nil
	}
	n.spawn(func(ctx context.Context) {
		defer n.bootstrapping.Store(false)
		for !r.Ready() && n.join(ctx, nil) != nil && job.Sleep(ctx, time.Second) {
		}
	})
	return nil
}

// Ready reports whether the node is an active member of an overlay.
func (r *Routing) Ready() bool { return r.node.Status().Ready }

// routingError is an error of a method of Routing that asks nobody.
func routingError(op string, err error) error { return &OpError{Op: op, Err: err} }

// StartProviding provides keys in the background, as Provide does, and returns at once. It begins
// when the node is a member. Keys that are provided already are left alone, unless force is set:
// then the overlay is told again.
//
// What fails is tried again, after a second at first and after a minute at most. A later call about
// a key replaces an earlier one that is not done yet.
func (r *Routing) StartProviding(force bool, keys ...multihash.Multihash) error {
	if force {
		return r.order(publisher.PublishAgain, keys)
	}
	return r.order(publisher.Publish, keys)
}

// StopProviding withdraws keys in the background, and returns at once. When that is done, nobody is
// sent here for them any more. It does not take until a record expires.
func (r *Routing) StopProviding(keys ...multihash.Multihash) error {
	return r.order(publisher.Withdraw, keys)
}

// ProvideOnce is StartProviding for OnceLife, or until the node ends. The keys are not written
// down. A key that is provided for longer already stays so.
func (r *Routing) ProvideOnce(keys ...multihash.Multihash) error {
	return r.order(publisher.PublishOnce, keys)
}

// OnceLife is how long ProvideOnce provides a key.
const OnceLife = time.Hour

// Clear forgets the keys that are still to be provided, and returns how many there were. Keys that
// are provided stay so.
func (r *Routing) Clear() int { return r.node.schedule.Clear() }

// RefreshSchedule tries again now what has failed.
func (r *Routing) RefreshSchedule() error {
	if !r.node.schedule.Retry() {
		return routingError("refresh schedule", ErrClosed)
	}
	return nil
}

// Close ends the work of StartProviding, StopProviding and ProvideOnce. Keys that are provided stay
// so until the node ends. The caller still has to close the node.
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
	_, err := n.PublishObjects(ctx, ProvidersApp, slices.Values(gs), OnEach(each))
	return err
}

func (n scheduleNode) ProvideVolatile(ctx context.Context, gs []GUID, each func(GUID, error)) error {
	const op = "provide"
	if n.guests != nil {
		n.guests.AwaitWithdrawals(gs)
	}
	return newBulk(op, []BulkOption{OnEach(each)}).run(ctx, ProvidersApp, slices.Values(gs), n.publisher.VolatilePublishOp(op))
}

func (n scheduleNode) Withdraw(ctx context.Context, gs []GUID, each func(GUID, error)) error {
	_, err := n.UnpublishObjects(ctx, ProvidersApp, slices.Values(gs), OnEach(each))
	return err
}
