package tapestry

import (
	"context"
	"errors"
	"fmt"
	"slices"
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

// guestApp is the application by which a node says for whom it publishes an object.
const guestApp AppID = "/tapestry/guest"

// WithGuests has the node publish content for others too, who are no nodes and sign what they have
// (PublishFor): so many objects at most, of one guest a quarter of them. It needs WithDatastore.
// The default is none.
func WithGuests(objects int) Option {
	return func(s *settings) error {
		if objects < 0 {
			return fmt.Errorf("WithGuests(%d): want a number of objects", objects)
		}
		s.guests = objects
		return nil
	}
}

// SignedProvider is what a provider has signed of itself: the payload of a historic PUT
// /routing/v1/providers (IPIP-526), which names its content, its addresses and for how long that is
// so, byte for byte.
type SignedProvider struct {
	Payload   []byte
	Signature []byte
}

// ErrWord: a provider has not signed what is said of it, or it has run out.
var ErrWord = guests.ErrWord

// hasGuests reports whether the node may publish for others.
func (s *settings) hasGuests() bool { return s.guests > 0 || s.delegations }

// openGuests reads the words of guests that the node had before it was started.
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
		Network: n.settings.network, Host: n.host, Ready: n.ready,
		Store: store, Publisher: n.publisher, Schedule: n.schedule,
		ContentApp: string(ProvidersApp), PeerApp: string(peerApp), DelegateApp: string(delegateApp),
	}), nil
}

// guestsNode implements guests.Node.
type guestsNode struct{}

func (guestsNode) NodeID(p peer.ID) ID { return NodeIDFromPeer(p) }

func (guestsNode) ForEach(ctx context.Context, name string, gs []GUID, op foreach.Operation) error {
	return newBulk(name, nil).run(ctx, ProvidersApp, slices.Values(gs), op)
}

// PublishFor publishes content for a guest, who has signed that it has it, and goes on until that
// has run out. Who looks for the content is told of the guest and its addresses, and
// Routing.FindPeer finds it. ErrWord says that the guest has not signed that,
// routing.ErrNotSupported that this node has no guests (WithGuests).
func (n *Node) PublishFor(ctx context.Context, p SignedProvider) (until time.Time, err error) {
	if n.settings.guests == 0 {
		return until, &OpError{Op: "publish for", Err: routing.ErrNotSupported}
	}
	if err := n.mayPublish(GUID{}); err != nil {
		return until, err
	}
	w, err := guests.Open(&wire.GuestWord{Payload: p.Payload, Signature: p.Signature}, time.Now())
	if err == nil && !w.Delegate.IsZero() {
		err = fmt.Errorf("%w: it names no content", ErrWord)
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

// guestOf reads what a node has said of a peer, which must have signed it.
func guestOf(p peer.ID, reply []byte) (peer.AddrInfo, error) {
	m, err := wire.Unpack(reply, new(wire.GuestReply))
	if err != nil || len(m.Words) == 0 {
		return peer.AddrInfo{}, fmt.Errorf("%w: no word of %s", ErrInvalid, p)
	}
	w, err := guests.Open(m.Words[0], time.Now())
	if err == nil && w.Peer.ID != p {
		err = fmt.Errorf("%w: it is not of %s", ErrInvalid, p)
	}
	return w.Peer, err
}

// behind tells who has an object that a node has published: for others too, if its record says so.
// Each has signed that.
func (n *Node) behind(ctx context.Context, r env.Replica, g GUID, app AppID) ([]Replica, error) {
	at, err := replicaOf(r)
	switch {
	case err != nil:
		return nil, err
	case app != ProvidersApp || !r.Guests:
		return []Replica{at}, nil
	}
	m, err := n.askWho(ctx, r, g)
	if err != nil {
		return nil, err
	}
	var all []Replica
	if m.Self {
		all = append(all, at)
	}
	for _, w := range guests.Named(m.Words, r.Server, g, time.Now()) {
		guest := at
		guest.Peer, guest.Zone, guest.Measured = w.Peer, "", false
		if w.Until.Before(guest.Expires) {
			guest.Expires = w.Until
		}
		all = append(all, guest)
	}
	return all, nil
}

// askWho asks a node that has guests who has an object.
func (n *Node) askWho(ctx context.Context, r env.Replica, g GUID) (*wire.GuestReply, error) {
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

// WithDelegations lets the node publish for providers that are no nodes (Node.Delegate), such as a
// Kubo on the same machine. It needs WithDatastore.
func WithDelegations() Option {
	return func(s *settings) error {
		s.delegations = true
		return nil
	}
}

// Delegation lets this node publish for a provider that is no node. Seekers are sent to the
// provider, at the addresses that it has signed. Its methods may be called at the same time. It
// ends with the node.
type Delegation struct {
	node  *Node
	key   crypto.PubKey
	peer  peer.ID
	state *guests.Delegation
}

// Delegate begins to publish for the provider with this key. Nobody is told of the provider before
// Renew. The error is routing.ErrNotSupported without WithDelegations.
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

// Payload returns what the provider has to sign, with the key of its peer ID and in the way of
// `ipfs key sign`. It names the provider's addresses until life is over.
func (d *Delegation) Payload(addrs []multiaddr.Multiaddr, life time.Duration) ([]byte, error) {
	return guests.DelegationPayload(d.key, peer.AddrInfo{ID: d.peer, Addrs: addrs}, d.node.id, time.Now(), life)
}

// Renew has the provider be named, by a payload that it has signed.
func (d *Delegation) Renew(p SignedProvider) error {
	w, err := guests.Open(&wire.GuestWord{Payload: p.Payload, Signature: p.Signature}, time.Now())
	if err == nil && (w.Peer.ID != d.peer || w.Delegate != d.node.id) {
		err = fmt.Errorf("%w: it is not of %s for this node", ErrWord, d.peer)
	}
	if err != nil {
		return &OpError{Op: "delegate", Err: err}
	}
	d.state.SetRecord(&w)
	return nil
}

// Hide stops naming the provider until Renew. Its objects stay published, because it may be back
// soon.
func (d *Delegation) Hide() { d.state.SetRecord(nil) }

// Publish publishes all that the provider has, in the order given, and takes back what is no longer
// in the list. An empty list takes back everything.
func (d *Delegation) Publish(ctx context.Context, has []GUID) error {
	if err := d.node.mayPublish(GUID{}); err != nil {
		return err
	}
	return d.state.Publish(ctx, has)
}

// Missing is how many of the provider's objects are not published, and how many it has.
func (d *Delegation) Missing() (missing, of int) { return d.state.Missing() }
