// Package peers finds the signed addresses of members, clients and guests by their peer IDs.
package peers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/record"
	"github.com/libp2p/go-libp2p/core/routing"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/feature/guests"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A Service makes and answers queries for addresses. It is safe for concurrent use.
type Service struct {
	node   *overlay.Node
	guests *guests.Service
}

// New returns a Service.
func New(n *overlay.Node, g *guests.Service) *Service { return &Service{n, g} }

// Start registers the handler.
func (s *Service) Start() { s.node.HandleFunc(overlay.PeerApp, s.handleQuery) }

// Find returns the addresses of p, or routing.ErrNotFound.
func (s *Service) Find(ctx context.Context, p peer.ID) (peer.AddrInfo, error) {
	defer s.node.Calls.End(s.node.Calls.Begin())
	if err := p.Validate(); err != nil {
		return peer.AddrInfo{}, &overlay.OpError{Op: "find peer", Err: overlay.OptionError(err)}
	}
	h := s.node.Host
	local, path := peer.AddrInfo{ID: p, Addrs: h.AddrsOf(p)}, h.Connectedness(p)
	_, record := s.node.P2P.PeerInfo(overlay.IDOf(p))
	isConnected, isDirect := path == network.Connected || path == network.Limited, p == h.ID() || path == network.Connected
	if (isDirect && len(local.Addrs) > 0) || (isConnected && record == nil) {
		return local, nil
	}
	reply, err := s.ask(ctx, p)
	if isConnected && (errors.Is(err, routing.ErrNotFound) || errors.Is(err, overlay.ErrPeerJoining)) { // It is no member now.
		return local, nil
	}
	if err != nil {
		return peer.AddrInfo{}, err
	}
	return parsePeerReply(p, reply)
}

// PublicKey returns the public key of the member or client p, or routing.ErrNotFound.
func (s *Service) PublicKey(ctx context.Context, p peer.ID) (crypto.PubKey, error) {
	defer s.node.Calls.End(s.node.Calls.Begin())
	if err := p.Validate(); err != nil {
		return nil, &overlay.OpError{Op: "get public key", Err: overlay.OptionError(err)}
	}
	reply, err := s.ask(ctx, p)
	if err != nil {
		return nil, err
	}
	envelope, err := record.UnmarshalEnvelope(reply)
	if err != nil || !p.MatchesPublicKey(envelope.PublicKey) { // A guest's record has another form.
		return nil, routing.ErrNotFound
	}
	return envelope.PublicKey, nil
}

// ask returns the unverified record of p, or routing.ErrNotFound.
func (s *Service) ask(ctx context.Context, p peer.ID) ([]byte, error) {
	d, err := s.node.Query(ctx, overlay.IDOf(p), overlay.PeerApp, []byte(p))
	isNoMember := errors.Is(err, overlay.ErrNoRoute) || errors.Is(err, overlay.ErrNoHandler) || (err == nil && len(d.Reply) == 0)
	if !isNoMember {
		return d.Reply, err
	}
	reply, err := s.askClient(ctx, p)
	hasForwarded := slices.Index(d.Path, overlay.IDOf(p)) > 0 // A member replies in place of a joining node.
	if hasForwarded && errors.Is(err, routing.ErrNotFound) {
		return nil, &overlay.OpError{Op: "find peer", Err: overlay.ErrPeerJoining}
	}
	return reply, err
}

// askClient queries the nodes that have published p's ID as an object. It finds clients and
// guests, whose IDs are not routable.
func (s *Service) askClient(ctx context.Context, p peer.ID) ([]byte, error) {
	for _, app := range []string{overlay.PeerApp, guests.DelegateApp} {
		d, err := s.node.SendToObject(ctx, &env.SendRequest{Key: overlay.IDOf(p), App: app, Payload: []byte(p)})
		if err == nil && len(d.Reply) > 0 {
			return d.Reply, nil
		}
		if err != nil && !errors.Is(err, overlay.ErrNotFound) {
			return nil, err
		}
	}
	return nil, routing.ErrNotFound
}

// Neighbors returns the members to which this node has links, with the addresses in their records.
func (s *Service) Neighbors() (all []peer.AddrInfo) {
	var ids []idspace.ID
	s.node.P2P.Inspect(func(core node.View) { ids = core.LinkedMembers() })
	if s.node.State() >= overlay.StateLeft {
		return nil
	}
	for _, id := range ids {
		if p, r := s.node.P2P.PeerInfo(id); p != "" {
			addrs, _ := overlay.AddrsOf(cmp.Or(r, new(wire.NodeRecord))) // The valid ones are enough.
			all = append(all, peer.AddrInfo{ID: p, Addrs: addrs})
		}
	}
	return all
}

// parsePeerReply parses and verifies a reply with the addresses of p, which comes from p's own node
// or from a node that publishes for p.
func parsePeerReply(p peer.ID, reply []byte) (peer.AddrInfo, error) {
	info, err := overlay.ParsePeerRecord(reply)
	if err != nil {
		info, err = guests.ParsePeerReply(p, reply)
	}
	if err == nil && info.ID != p {
		err = fmt.Errorf("%w: the record is not for %s", overlay.ErrInvalid, p)
	}
	if err != nil {
		return peer.AddrInfo{}, &overlay.OpError{Op: "find peer", Err: err}
	}
	return info, nil
}

// Roots returns the distinct roots of keys that respond, in that order. It fails if none does.
func (s *Service) Roots(ctx context.Context, keys []idspace.ID) ([]peer.AddrInfo, error) {
	defer s.node.Calls.End(s.node.Calls.Begin())
	infos := make([]peer.AddrInfo, len(keys))
	errs := make([]error, len(keys))
	var queries sync.WaitGroup
	for i, key := range keys {
		queries.Go(func() { infos[i], errs[i] = s.rootAddrs(ctx, key) })
	}
	queries.Wait()
	var roots []peer.AddrInfo
	for i, info := range infos {
		if errs[i] == nil && !slices.ContainsFunc(roots, func(o peer.AddrInfo) bool { return o.ID == info.ID }) {
			roots = append(roots, info)
		}
	}
	if len(roots) == 0 {
		return nil, errs[0]
	}
	return roots, nil
}

// rootAddrs queries the root of key for its signed addresses.
func (s *Service) rootAddrs(ctx context.Context, key idspace.ID) (peer.AddrInfo, error) {
	d, err := s.node.Query(ctx, key, overlay.PeerApp, nil)
	if err != nil {
		return peer.AddrInfo{}, err
	}
	info, err := overlay.ParsePeerRecord(d.Reply)
	if err == nil && overlay.IDOf(info.ID) != d.Replica.ID {
		err = fmt.Errorf("%w: the record does not belong to its sender %s", overlay.ErrInvalid, d.Replica.ID.Short())
	}
	if err != nil {
		return peer.AddrInfo{}, &overlay.OpError{Op: "closest peers", Err: err}
	}
	return info, nil
}

// handleQuery handles PeerApp. The payload is a peer ID, or empty. For an empty payload or this
// host's ID, the reply is this host's signed peer record. For a guest of this node, it is the
// guest's record. For any other peer it is empty: the query arrived here only because this node is
// the root of that peer's ID.
func (s *Service) handleQuery(_ context.Context, in overlay.Inbound) ([]byte, error) {
	if len(in.Payload) > 0 && peer.ID(in.Payload) != s.node.Host.ID() {
		return s.guests.PeerReply(peer.ID(in.Payload)), nil
	}
	key := s.node.Host.Key()
	if key == nil {
		return nil, errors.New("the host's private key is not in its peerstore")
	}
	envelope, err := record.Seal(peer.PeerRecordFromAddrInfo(peer.AddrInfo{ID: s.node.Host.ID(), Addrs: s.node.P2P.Addrs()}), key)
	if err != nil {
		return nil, err
	}
	return envelope.Marshal()
}
