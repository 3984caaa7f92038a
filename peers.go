package tapestry

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/record"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/multiformats/go-multiaddr"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// peerApp is the application under which a node answers with the addresses of its host. It is
// reserved for that.
const peerApp AppID = "/tapestry/peer"

// delegateApp is the application under which a node answers with the addresses of providers for
// which it publishes. It is not peerApp, because nodes that do not know delegations could not read
// the answers.
const delegateApp AppID = "/tapestry/delegate"

// FindPeer finds the addresses of p. It asks p's own node, which signs them. If p is connected to
// this host, nobody is asked. The error is routing.ErrNotFound if p is neither a member of the
// overlay nor a client.
func (r *Routing) FindPeer(ctx context.Context, p peer.ID) (peer.AddrInfo, error) {
	info, err := r.findPeer(ctx, p)
	if err == nil {
		r.remember(info)
	}
	return info, err
}

func (r *Routing) findPeer(ctx context.Context, p peer.ID) (peer.AddrInfo, error) {
	if err := p.Validate(); err != nil {
		return peer.AddrInfo{}, routingError("find peer", fmt.Errorf("%w: %w", ErrOption, err))
	}
	if h := r.node.host; p == h.ID() || h.Network().Connectedness(p) == network.Connected {
		if info := h.Peerstore().PeerInfo(p); len(info.Addrs) > 0 {
			return info, nil
		}
	}
	d, err := r.node.Query(ctx, NodeIDFromPeer(p), peerApp, []byte(p))
	switch {
	case errors.Is(err, ErrNoRoute), errors.Is(err, ErrNoHandler), err == nil && len(d.Reply) == 0:
		return r.findClient(ctx, p)
	case err != nil:
		return peer.AddrInfo{}, err
	}
	return introduced(p, d.Reply)
}

// findClient asks the nodes that have published p. It is for clients and guests, because no message
// can be routed to their identifiers.
func (r *Routing) findClient(ctx context.Context, p peer.ID) (peer.AddrInfo, error) {
	for _, app := range []AppID{peerApp, delegateApp} {
		d, err := r.node.RouteToObject(ctx, NodeIDFromPeer(p), app, []byte(p))
		if err == nil && len(d.Reply) > 0 {
			return introduced(p, d.Reply)
		}
		if err != nil && !errors.Is(err, ErrNotFound) {
			return peer.AddrInfo{}, err
		}
	}
	return peer.AddrInfo{}, routing.ErrNotFound
}

// introduced reads an answer about p, from p's own node or from one that publishes for p.
func introduced(p peer.ID, reply []byte) (peer.AddrInfo, error) {
	info, err := ownWord(reply)
	if err != nil {
		info, err = guestOf(p, reply)
	}
	if err == nil && info.ID != p {
		err = fmt.Errorf("%w: the record is not of %s", ErrInvalid, p)
	}
	if err != nil {
		return peer.AddrInfo{}, routingError("find peer", err)
	}
	return info, nil
}

// ownWord reads the signed addresses that a node sends of its own host.
func ownWord(reply []byte) (peer.AddrInfo, error) {
	envelope, rec, err := record.ConsumeEnvelope(reply, peer.PeerRecordEnvelopeDomain)
	if err != nil {
		return peer.AddrInfo{}, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	about, ok := rec.(*peer.PeerRecord)
	if !ok || !about.PeerID.MatchesPublicKey(envelope.PublicKey) {
		return peer.AddrInfo{}, fmt.Errorf("%w: the record is not of who signed it", ErrInvalid)
	}
	return peer.AddrInfo{ID: about.PeerID, Addrs: about.Addrs}, nil
}

// ClosestPeers returns the roots of the content c, in the order of their salts. Each is asked for
// its addresses, which it signs. There are at most as many as WithRoots says. Roots that do not
// answer are left out. If none answers, that is an error.
func (r *Routing) ClosestPeers(ctx context.Context, c cid.Cid) ([]peer.AddrInfo, error) {
	if !c.Defined() {
		return nil, routingError("closest peers", errUndefined)
	}
	roots := r.node.settings.roots
	infos, errs := make([]peer.AddrInfo, roots), make([]error, roots)
	var asked sync.WaitGroup
	for salt := range roots {
		asked.Go(func() {
			key := idspace.Hex.Salted(GUIDFromMultihash(c.Hash()), salt, roots)
			infos[salt], errs[salt] = r.whoAnswers(ctx, key)
		})
	}
	asked.Wait()
	var closest []peer.AddrInfo
	for salt, info := range infos {
		if errs[salt] == nil && !slices.ContainsFunc(closest, func(o peer.AddrInfo) bool { return o.ID == info.ID }) {
			closest = append(closest, info)
		}
	}
	if len(closest) == 0 {
		return nil, errs[0]
	}
	return closest, nil
}

// whoAnswers asks the root of key for its addresses.
func (r *Routing) whoAnswers(ctx context.Context, key ID) (peer.AddrInfo, error) {
	d, err := r.node.Query(ctx, key, peerApp, nil)
	if err != nil {
		return peer.AddrInfo{}, err
	}
	info, err := ownWord(d.Reply)
	if err == nil && NodeIDFromPeer(info.ID) != d.Replica.ID {
		err = fmt.Errorf("%w: the record is not of %s, who has sent it", ErrInvalid, d.Replica.ID.Short())
	}
	if err != nil {
		return peer.AddrInfo{}, routingError("closest peers", err)
	}
	return info, nil
}

// handlePeerQuery is the handler of peerApp. A question names a peer, or nobody. If it names nobody
// or this host, the answer is this host's signed addresses. If it names a guest of this node, the
// answer is the guest's. For any other peer the answer is empty: the question ended here because
// this node is responsible for the peer's ID.
func (n *Node) handlePeerQuery(_ context.Context, in p2p.Inbound) ([]byte, error) {
	if len(in.Payload) > 0 && peer.ID(in.Payload) != n.host.ID() {
		if n.guests == nil {
			return nil, nil
		}
		return n.guests.PeerReply(peer.ID(in.Payload)), nil
	}
	key := n.host.Peerstore().PrivKey(n.host.ID())
	if key == nil {
		return nil, errors.New("the host does not show its key")
	}
	envelope, err := record.Seal(peer.PeerRecordFromAddrInfo(*host.InfoFromHost(n.host)), key)
	if err != nil {
		return nil, err
	}
	return envelope.Marshal()
}

// presenceNode implements publisher.PresenceNode.
type presenceNode struct{ *Node }

func (n presenceNode) IsClient() bool { return n.world.IsClient() }

func (n presenceNode) PublishSelf(ctx context.Context, publish bool) error {
	key := pointers.Key{GUID: n.id, App: string(peerApp)}
	if publish {
		return n.publisher.PublishVolatile(ctx, "publish", key)
	}
	return n.publisher.UnpublishVolatile(ctx, "unpublish", key)
}

// addrInfo reads a node's peer ID and addresses from its record.
func addrInfo(rec *wire.NodeRecord) (peer.AddrInfo, error) {
	id, err := peer.IDFromBytes(rec.Peer)
	if err != nil {
		return peer.AddrInfo{}, fmt.Errorf("node record: peer: %w", err)
	}
	addrs, err := addrsOf(rec)
	return peer.AddrInfo{ID: id, Addrs: addrs}, err
}

// addrsOf reads the addresses of a record. It stops at the first that is not valid.
func addrsOf(rec *wire.NodeRecord) (addrs []multiaddr.Multiaddr, err error) {
	for _, b := range rec.Addrs {
		a, err := multiaddr.NewMultiaddrBytes(b)
		if err != nil {
			return addrs, fmt.Errorf("node record: address: %w", err)
		}
		addrs = append(addrs, a)
	}
	return addrs, nil
}
