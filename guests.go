package tapestry

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/multiformats/go-multiaddr"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/service/guests"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// guestApp is the reserved application for asking a node which guests provide an object.
const guestApp AppID = "/tapestry/guest"

// WithGuests lets the node publish content on behalf of guests: delegated providers, such as Kubo
// instances, that are not nodes themselves and submit signed records through [Node.PublishFor]. The
// node accepts up to the given number of objects, at most a quarter of them from one guest. The
// default is 0. It requires [WithDatastore].
func WithGuests(objects int) Option {
	return func(s *settings) error {
		if objects < 0 {
			return fmt.Errorf("WithGuests(%d): want a number of objects", objects)
		}
		s.guests = objects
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

// hasGuests reports whether the node may publish on behalf of other providers.
func (s *settings) hasGuests() bool { return s.guests > 0 || s.delegations }

// openGuests creates the guest service and loads its persisted records. It returns nil if the node
// publishes only for itself.
func (n *Node) openGuests(ctx context.Context) (*guests.Service, error) {
	if !n.settings.hasGuests() {
		return nil, nil
	}
	disk := n.settings.store
	if disk == nil {
		return nil, fmt.Errorf("%w: WithGuests and WithDelegations need WithDatastore", ErrOption)
	}
	if n.settings.guests == 0 {
		disk = nil // Leave the persisted records untouched until the node accepts guests again.
	}
	store, err := guests.OpenStore(ctx, disk, n.storeKey("guests"), n.settings.guests)
	if err != nil {
		return nil, datastoreError(err)
	}
	return guests.NewService(guestsNode{}, guests.Config{
		Network: n.settings.network, Host: n.host, Ready: n.life.ready,
		Store: store, Publisher: n.publisher, Schedule: n.schedule,
		ContentApp: string(ProvidersApp), PeerApp: string(peerApp), DelegateApp: string(delegateApp),
	}), nil
}

// guestsNode implements guests.Node.
type guestsNode struct{}

func (guestsNode) NodeID(p peer.ID) ID { return NodeIDFromPeer(p) }

func (guestsNode) ForEach(ctx context.Context, name string, gs iter.Seq[GUID], op foreach.Operation) error {
	return newBulk(name, nil).run(ctx, ProvidersApp, gs, op)
}

// PublishFor publishes the content listed in a guest's signed record, and keeps it published until
// the record expires at the returned time. Lookups for the content return the guest and its
// addresses, and [Routing.FindPeer] finds the guest.
//
// The error is [ErrWord] if the record is invalid, and routing.ErrNotSupported if the node was
// created without [WithGuests].
func (n *Node) PublishFor(ctx context.Context, p SignedProvider) (until time.Time, err error) {
	if n.settings.guests == 0 {
		return until, &OpError{Op: "publish for", Err: routing.ErrNotSupported}
	}
	if err := n.checkNotDraining(GUID{}); err != nil {
		return until, err
	}
	w, err := guests.Open(&wire.GuestWord{Payload: p.Payload, Signature: p.Signature}, time.Now())
	if err == nil && !w.Delegate.IsZero() {
		err = fmt.Errorf("%w: it lists no content", ErrWord)
	}
	if err == nil {
		err = n.guests.Add(ctx, w)
	}
	switch {
	case errors.Is(err, guests.ErrFull):
		err = &BusyError{RetryAfter: guests.ReconcileInterval}
	case err != nil && !errors.Is(err, ErrWord):
		err = datastoreError(err)
	}
	if err != nil {
		return until, &OpError{Op: "publish for", Err: err}
	}
	return w.Until, n.guests.Publish(ctx, w)
}

// handleProvidersQuery tells a requester which guests provide an object.
func (n *Node) handleProvidersQuery(ctx context.Context, in p2p.Inbound) ([]byte, error) {
	if len(in.Payload) != len(GUID{}) {
		return nil, errors.New("want a GUID")
	}
	return wire.Pack(n.guests.Providers(ctx, GUID(in.Payload))), nil
}

// handleDelegationQuery returns the signed addresses of the delegating provider whose peer ID is
// the payload.
func (n *Node) handleDelegationQuery(_ context.Context, in p2p.Inbound) ([]byte, error) {
	return n.guests.DelegationReply(peer.ID(in.Payload)), nil
}

// parseGuestReply returns the addresses of the guest p from a node's reply, after verifying p's
// signature.
func parseGuestReply(p peer.ID, reply []byte) (peer.AddrInfo, error) {
	m, err := wire.Unpack(reply, new(wire.GuestReply))
	if err != nil || len(m.Words) == 0 {
		return peer.AddrInfo{}, fmt.Errorf("%w: no signed record for %s", ErrInvalid, p)
	}
	w, err := guests.Open(m.Words[0], time.Now())
	if err == nil && w.Peer.ID != p {
		err = fmt.Errorf("%w: the record is not for %s", ErrInvalid, p)
	}
	return w.Peer, err
}

// providersAt returns the providers of an object that the server r has published. That is r itself,
// unless r publishes for guests. In that case providersAt queries r, and verifies the guests'
// records.
func (n *Node) providersAt(ctx context.Context, r env.Replica, g GUID, app AppID) ([]Replica, error) {
	at, err := n.replicaOf(r)
	switch {
	case err != nil:
		return nil, err
	case app != ProvidersApp || !r.Guests:
		return []Replica{at}, nil
	}
	m, err := n.queryProviders(ctx, r, g)
	if err != nil {
		return nil, err
	}
	var all []Replica
	if m.Self {
		all = append(all, at)
	}
	for _, w := range guests.Authorized(m.Words, r.Server, g, time.Now()) {
		guest := at
		guest.Peer, guest.Zone, guest.Measured = w.Peer, "", false
		if w.Until.Before(guest.Expires) {
			guest.Expires = w.Until
		}
		all = append(all, guest)
	}
	return all, nil
}

// queryProviders asks r, a server that publishes for guests, for the providers of an object.
func (n *Node) queryProviders(ctx context.Context, r env.Replica, g GUID) (*wire.GuestReply, error) {
	if r.Server == n.id && n.guests != nil {
		return n.guests.Providers(ctx, g), nil
	}
	d, err := n.send(ctx, "locate", &env.SendRequest{
		Key: r.Server, Exact: true, Repeat: true, App: string(guestApp), Payload: g[:], Routers: r.Routers,
	})
	if err != nil {
		return nil, err
	}
	m, err := wire.Unpack(d.Reply, new(wire.GuestReply))
	if err != nil {
		return nil, &OpError{Op: "locate", ID: r.Server, Err: fmt.Errorf("%w: %w", ErrInvalid, err)}
	}
	return m, nil
}

// WithDelegations enables [Node.Delegate], which publishes on behalf of a provider that is not a
// node, such as a Kubo instance on the same host. It requires [WithDatastore].
func WithDelegations() Option {
	return func(s *settings) error {
		s.delegations = true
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
	if !n.settings.delegations {
		return nil, &OpError{Op: "delegate", Err: routing.ErrNotSupported}
	}
	id, err := peer.IDFromPublicKey(key)
	if err != nil {
		return nil, &OpError{Op: "delegate", Err: fmt.Errorf("%w: %w", ErrOption, err)}
	}
	d, _ := n.delegations.LoadOrStore(id, &Delegation{node: n, key: key, peer: id, state: n.guests.Delegation(id)})
	return d.(*Delegation), nil
}

// Payload returns the bytes that the provider must sign to authorize this node and to advertise
// addrs for the duration life. The provider signs them with the key of its peer ID, in the manner
// of `ipfs key sign`.
func (d *Delegation) Payload(addrs []multiaddr.Multiaddr, life time.Duration) ([]byte, error) {
	return guests.DelegationPayload(d.key, peer.AddrInfo{ID: d.peer, Addrs: addrs}, d.node.id, time.Now(), life)
}

// Renew installs a signed [Delegation.Payload]. Lookups return the provider until the payload
// expires.
func (d *Delegation) Renew(p SignedProvider) error {
	w, err := guests.Open(&wire.GuestWord{Payload: p.Payload, Signature: p.Signature}, time.Now())
	if err == nil && (w.Peer.ID != d.peer || w.Delegate != d.node.id) {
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
	if err := d.node.checkNotDraining(GUID{}); err != nil {
		return 0, err
	}
	return d.state.Sync(ctx, has)
}

// Missing returns the number of the provider's objects that are not published, and its total number
// of objects.
func (d *Delegation) Missing() (missing, of int) { return d.state.Missing() }
