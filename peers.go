package tapestry

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/record"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/multiformats/go-multiaddr"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// peerApp is the reserved application for querying the addresses of a node's host.
const peerApp AppID = "/tapestry/peer"

// delegateApp is the reserved application for querying the addresses of a delegating provider. It
// is separate from peerApp because releases without delegations cannot parse its replies.
const delegateApp AppID = "/tapestry/delegate"

// FindPeer returns the addresses of p. If p is connected to this host, they come from the
// peerstore. Otherwise FindPeer queries the overlay for addresses signed by p. The error is
// routing.ErrNotFound if p is not a member, a client or a guest in the overlay.
func (r *Routing) FindPeer(ctx context.Context, p peer.ID) (peer.AddrInfo, error) {
	defer r.node.life.calls.End(r.node.life.calls.Begin())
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
	return parsePeerReply(p, d.Reply)
}

// findClient queries the nodes that have published p's ID as an object. It finds clients and
// guests, whose IDs are not routable.
func (r *Routing) findClient(ctx context.Context, p peer.ID) (peer.AddrInfo, error) {
	for _, app := range []AppID{peerApp, delegateApp} {
		d, err := r.node.RouteToObject(ctx, NodeIDFromPeer(p), app, []byte(p))
		if err == nil && len(d.Reply) > 0 {
			return parsePeerReply(p, d.Reply)
		}
		if err != nil && !errors.Is(err, ErrNotFound) {
			return peer.AddrInfo{}, err
		}
	}
	return peer.AddrInfo{}, routing.ErrNotFound
}

// parsePeerReply parses and verifies a reply with the addresses of p, which comes from p's own node
// or from a node that publishes for p.
func parsePeerReply(p peer.ID, reply []byte) (peer.AddrInfo, error) {
	info, err := parsePeerRecord(reply)
	if err != nil {
		info, err = parseGuestReply(p, reply)
	}
	if err == nil && info.ID != p {
		err = fmt.Errorf("%w: the record is not for %s", ErrInvalid, p)
	}
	if err != nil {
		return peer.AddrInfo{}, routingError("find peer", err)
	}
	return info, nil
}

// parsePeerRecord parses and verifies the signed peer record that a node sends for its own host.
func parsePeerRecord(reply []byte) (peer.AddrInfo, error) {
	envelope, rec, err := record.ConsumeEnvelope(reply, peer.PeerRecordEnvelopeDomain)
	if err != nil {
		return peer.AddrInfo{}, fmt.Errorf("%w: %w", ErrInvalid, err)
	}
	about, ok := rec.(*peer.PeerRecord)
	if !ok || !about.PeerID.MatchesPublicKey(envelope.PublicKey) {
		return peer.AddrInfo{}, fmt.Errorf("%w: the record's peer ID does not match its signer", ErrInvalid)
	}
	return peer.AddrInfo{ID: about.PeerID, Addrs: about.Addrs}, nil
}

// ClosestPeers returns the distinct roots of the content c with their signed addresses, in salt
// order. There are at most as many as set by [WithRoots]. Unresponsive roots are omitted; the call
// fails only if no root responds.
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
			infos[salt], errs[salt] = r.rootAddrs(ctx, key)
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

// rootAddrs queries the root of key for its signed addresses.
func (r *Routing) rootAddrs(ctx context.Context, key ID) (peer.AddrInfo, error) {
	d, err := r.node.Query(ctx, key, peerApp, nil)
	if err != nil {
		return peer.AddrInfo{}, err
	}
	info, err := parsePeerRecord(d.Reply)
	if err == nil && NodeIDFromPeer(info.ID) != d.Replica.ID {
		err = fmt.Errorf("%w: the record does not belong to its sender %s", ErrInvalid, d.Replica.ID.Short())
	}
	if err != nil {
		return peer.AddrInfo{}, routingError("closest peers", err)
	}
	return info, nil
}

// handlePeerQuery handles peerApp. The payload is a peer ID, or empty. For an empty payload or this
// host's ID, the reply is this host's signed peer record. For a guest of this node, it is the
// guest's record. For any other peer it is empty: the query arrived here only because this node is
// the root of that peer's ID.
func (n *Node) handlePeerQuery(_ context.Context, in p2p.Inbound) ([]byte, error) {
	if len(in.Payload) > 0 && peer.ID(in.Payload) != n.host.ID() {
		if n.guests == nil {
			return nil, nil
		}
		return n.guests.PeerReply(peer.ID(in.Payload)), nil
	}
	key := n.host.Peerstore().PrivKey(n.host.ID())
	if key == nil {
		return nil, errors.New("the host's private key is not in its peerstore")
	}
	envelope, err := record.Seal(peer.PeerRecordFromAddrInfo(peer.AddrInfo{ID: n.host.ID(), Addrs: n.overlay.Addrs()}), key)
	if err != nil {
		return nil, err
	}
	return envelope.Marshal()
}

// addrInfo parses the peer ID and addresses in a node record.
func addrInfo(rec *wire.NodeRecord) (peer.AddrInfo, error) {
	id, err := peer.IDFromBytes(rec.Peer)
	if err != nil {
		return peer.AddrInfo{}, fmt.Errorf("node record: peer: %w", err)
	}
	addrs, err := addrsOf(rec)
	return peer.AddrInfo{ID: id, Addrs: addrs}, err
}

// addrsOf parses the addresses in a node record, up to the first invalid one.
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
