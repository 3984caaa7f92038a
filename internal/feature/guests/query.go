package guests

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/feature/hosted"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// ProvidersAt returns the providers of an object that the server r has published. That is r itself,
// unless r publishes for guests. In that case ProvidersAt queries r, and verifies the guests'
// records. If r has omitted some, it returns the others together with an error.
func (s *Service) ProvidersAt(ctx context.Context, r env.Replica, key pointers.Key) ([]overlay.Replica, error) {
	at, err := s.node.ReplicaOf(r)
	switch {
	case err != nil:
		return nil, err
	case key.App != publisher.ProvidersApp || !r.Guests:
		return []overlay.Replica{at}, nil
	}
	m, err := s.queryProviders(ctx, r, key.GUID)
	if err != nil {
		return nil, err
	}
	var all []overlay.Replica
	if m.Self {
		all = append(all, at)
	}
	for _, w := range authorized(m.Words, r.Server, key.GUID, time.Now()) {
		guest := at
		guest.Peer = w.Peer
		guest.Protocol = w.Signed.Protocol
		guest.Zone = ""
		guest.Measured = false
		if w.Until.Before(guest.Expires) {
			guest.Expires = w.Until
		}
		all = append(all, guest)
	}
	if m.More {
		return all, fmt.Errorf("server %s has more guests than fit in one reply (at most %d)", r.Server, wire.MaxGuests)
	}
	return all, nil
}

// queryProviders asks r, a server that publishes for guests, for the providers of an object.
func (s *Service) queryProviders(ctx context.Context, r env.Replica, g idspace.ID) (*wire.GuestReply, error) {
	if r.Server == s.node.Self && s.cfg.Enabled() {
		return s.Providers(ctx, g), nil
	}
	return hosted.Query(ctx, s.node, r, guestApp, g[:], func(reply []byte) (*wire.GuestReply, error) {
		return wire.Unpack(reply, new(wire.GuestReply))
	})
}

// handleProvidersQuery tells a requester which guests provide an object.
func (s *Service) handleProvidersQuery(ctx context.Context, in overlay.Inbound) ([]byte, error) {
	if len(in.Payload) != len(idspace.ID{}) {
		return nil, errors.New("want a GUID")
	}
	return wire.Pack(s.Providers(ctx, idspace.ID(in.Payload))), nil
}

// handleDelegationQuery returns the signed addresses of the delegating provider whose peer ID is
// the payload.
func (s *Service) handleDelegationQuery(_ context.Context, in overlay.Inbound) ([]byte, error) {
	return s.DelegationReply(peer.ID(in.Payload)), nil
}

// ParsePeerReply returns the addresses of the guest p from a node's reply, after verifying p's
// signature.
func ParsePeerReply(p peer.ID, reply []byte) (peer.AddrInfo, error) {
	m, err := wire.Unpack(reply, new(wire.GuestReply))
	if err != nil || len(m.Words) == 0 {
		return peer.AddrInfo{}, fmt.Errorf("%w: no signed record for %s", overlay.ErrInvalid, p)
	}
	w, err := Open(m.Words[0], time.Now())
	if err == nil && w.Peer.ID != p {
		err = fmt.Errorf("%w: the record is not for %s", overlay.ErrInvalid, p)
	}
	return w.Peer, err
}
