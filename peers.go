package tapestry

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/routing"

	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// FindPeer returns the addresses of p. If p is connected to this host, they come from the
// peerstore, and may be none. Otherwise FindPeer queries the overlay for addresses signed by p. The
// error is then routing.ErrNotFound if p is not a member, a client or a guest in the overlay.
func (r *Routing) FindPeer(ctx context.Context, p peer.ID) (peer.AddrInfo, error) {
	info, err := retry(ctx, r, func() (peer.AddrInfo, error) { return stack.Of(r.node).Peers.Find(ctx, p) })
	if err == nil {
		r.remember(info)
	}
	return info, err
}

// remember adds a peer's addresses to the peerstore, so that callers can dial it by ID as they can
// with other routing systems.
func (r *Routing) remember(info peer.AddrInfo) {
	if info.ID != r.Host().ID() {
		r.Host().Peerstore().AddAddrs(info.ID, info.Addrs, peerstore.TempAddrTTL)
	}
}

var _ routing.PubKeyFetcher = (*Routing)(nil)

// GetPublicKey returns the public key of p, which the ID of an RSA key does not contain. It looks
// in the peerstore, then asks p if that is a member or a client, and then reads the value
// routing.KeyForPublicKey(p). The error is routing.ErrNotFound if none has the key.
func (r *Routing) GetPublicKey(ctx context.Context, p peer.ID) (crypto.PubKey, error) {
	keys := r.Host().Peerstore()
	if key := keys.PubKey(p); key != nil {
		return key, nil
	}
	stored := sync.OnceValues(func() (crypto.PubKey, error) { return r.storedKey(ctx, p) })
	key, err := retry(ctx, r, func() (crypto.PubKey, error) {
		key, err := stack.Of(r.node).Peers.PublicKey(ctx, p)
		if errors.Is(err, overlay.ErrPeerJoining) { // The wait for it may use up the deadline.
			if key, err := stored(); err == nil {
				return key, nil
			}
		}
		return key, err
	})
	if err != nil && !errors.Is(err, ErrOption) {
		value, valueErr := stored()
		if valueErr == nil || (err == routing.ErrNotFound && valueErr != routing.ErrNotSupported) {
			key, err = value, valueErr
		}
	}
	if err != nil {
		return nil, err
	}
	return key, keys.AddPubKey(p, key)
}

// storedKey returns the public key of p that a node has stored with PutValue.
func (r *Routing) storedKey(ctx context.Context, p peer.ID) (crypto.PubKey, error) {
	value, err := r.GetValue(ctx, routing.KeyForPublicKey(p))
	if value == nil {
		return nil, err
	}
	key, err := crypto.UnmarshalPublicKey(value)
	if err != nil || !p.MatchesPublicKey(key) { // The program may have replaced the validator.
		return nil, opError("get public key", fmt.Errorf("%w: the stored value is not the key of %s", ErrInvalid, p))
	}
	return key, nil
}

// ClosestPeers returns the distinct roots of the content c with their signed addresses, in salt
// order. There are at most as many as set by [WithRoots]. Unresponsive roots are omitted; the call
// fails only if no root responds.
func (r *Routing) ClosestPeers(ctx context.Context, c cid.Cid) ([]peer.AddrInfo, error) {
	if !c.Defined() {
		return nil, opError("closest peers", errUndefined)
	}
	return r.roots(ctx, overlayOf(r.node).SaltedKeys(GUIDFromMultihash(c.Hash())))
}

func (r *Routing) roots(ctx context.Context, keys []ID) ([]peer.AddrInfo, error) {
	return retry(ctx, r, func() ([]peer.AddrInfo, error) { return stack.Of(r.node).Peers.Roots(ctx, keys) })
}

// GetClosestPeers is like [Routing.ClosestPeers] for any key: the bytes of a multihash or of a peer
// ID, or the key of a value. The member closest to the key's hash precedes the roots, so a member
// is the first result for its own ID. The peers' addresses are added to the peerstore.
//
// The result never includes this host. If that is the only root, the result is its closest
// neighbor, and if it has none, the error is [ErrNoRoute]. If ctx runs out of time, the peers found
// so far come with an error.
func (r *Routing) GetClosestPeers(ctx context.Context, key string) ([]peer.ID, error) {
	if key == "" {
		return nil, opError("closest peers", fmt.Errorf("%w: an empty key", ErrOption))
	}
	g, expiry := GUIDFromBytes([]byte(key)), overlay.Expiry(ctx)
	roots, err := r.roots(ctx, append([]ID{g}, overlayOf(r.node).SaltedKeys(g)...))
	if err != nil {
		return nil, err
	}
	var ids []peer.ID
	for _, info := range roots {
		if info.ID != r.Host().ID() {
			r.remember(info)
			ids = append(ids, info.ID)
		}
	}
	if len(ids) > 0 {
		return ids, cutShort(ctx, expiry, "closest peers")
	}
	neighbors := r.RoutingTable().ListPeers()
	if len(neighbors) == 0 {
		return nil, opError("closest peers", fmt.Errorf("%w: this node knows no other", ErrNoRoute))
	}
	distance := func(p peer.ID) ID { return idspace.RingDistance(NodeIDFromPeer(p), g) }
	return []peer.ID{slices.MinFunc(neighbors, func(a, b peer.ID) int { return idspace.Compare(distance(a), distance(b)) })}, cutShort(ctx, expiry, "closest peers")
}

// A RoutingTable is a live view of the members to which a node has links: those in its neighbor map
// and its leaf set, and those that have it in theirs. A client has links only to its routers.
type RoutingTable struct{ node *Node }

// RoutingTable returns the view of the node's links. [Node.Status] has their details.
func (r *Routing) RoutingTable() *RoutingTable { return &RoutingTable{r.node} }

// ListPeers returns the peer IDs of the members, whose addresses are in the host's peerstore.
func (t *RoutingTable) ListPeers() []peer.ID {
	var ids []peer.ID
	for _, info := range stack.Of(t.node).Peers.Neighbors() {
		t.node.Routing().remember(info)
		ids = append(ids, info.ID)
	}
	return ids
}

// Size returns the number of the members. It is 0 in an overlay of one.
func (t *RoutingTable) Size() int { return len(stack.Of(t.node).Peers.Neighbors()) }
