package tapestry

import (
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/feature/guests"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// WithGuests lets the node publish content on behalf of guests: delegated providers, such as Kubo
// instances, that are not nodes themselves and submit signed records through [Node.PublishFor]. The
// node accepts up to the given number of objects, at most a quarter of them from one guest. The
// default is 0. It requires [WithDatastore].
//
// The node connects to each guest regularly, and lookups omit one that fails within about a minute.
// A guest that it has never reached stays listed, because others may be able to reach it.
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
	// Protocol is the transfer protocol that the request names beside the payload. It may be empty.
	Protocol string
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
	return publicResult(stack.Of(n).Guests.PublishFor(ctx, &wire.GuestWord{Payload: p.Payload, Signature: p.Signature, Protocol: p.Protocol}))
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
	state delegationState
}

// delegationState is a *guests.Delegation. It hides that type from importers; see stack.Slot.
type delegationState interface {
	SetRecord(*guests.Record)
	Sync(context.Context, iter.Seq2[GUID, error]) (objects int, err error)
	Missing() (missing, total int)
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
		return nil, &OpError{Op: "delegate", Err: overlay.OptionError(err)}
	}
	n.delegationsMu.Lock()
	defer n.delegationsMu.Unlock()
	if n.delegations[id] == nil {
		n.delegations[id] = &Delegation{node: n, key: key, peer: id, state: stack.Of(n).Guests.Delegation(id)}
	}
	return n.delegations[id], nil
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
// per object. If has yields an error, Sync returns that error, and withdraws nothing. It also
// publishes nothing, unless the error is [ErrIncomplete].
func (d *Delegation) Sync(ctx context.Context, has iter.Seq2[GUID, error]) (objects int, err error) {
	if err := overlayOf(d.node).CheckNotDraining(GUID{}); err != nil {
		return 0, publicError(err)
	}
	return publicResult(d.state.Sync(ctx, has))
}

// Missing returns the number of the provider's objects that are not published, and its total number
// of objects.
func (d *Delegation) Missing() (missing, of int) { return d.state.Missing() }
