package tapestry

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/multiformats/go-multiaddr"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/service/guests"
	"github.com/tapestry-dolr/tapestry/internal/services"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"google.golang.org/protobuf/proto"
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

// guestPublisher publishes for guests and delegations, and tells others who they are. It is nil if
// the node may not.
type guestPublisher struct {
	*services.Guests
	node *Node

	mu        sync.Mutex
	delegated map[peer.ID]*Delegation
}

// hasGuests reports whether the node may publish for others.
func (s *settings) hasGuests() bool { return s.guests > 0 || s.delegations }

// openGuests reads the words of guests that the node had before it was started.
func openGuests(n *Node) (*guestPublisher, error) {
	if !n.settings.hasGuests() {
		return nil, nil
	}
	if n.settings.store == nil {
		return nil, fmt.Errorf("%w: WithGuests and WithDelegations need WithDatastore", ErrOption)
	}
	prefix := "/tapestry/" + n.settings.network + "/" + n.id.String() + "/guests"
	store := n.settings.store
	if n.settings.guests == 0 { // the words on disk stay there until the node has guests again
		store = nil
	}
	words, err := guests.OpenStore(context.Background(), store, prefix, n.settings.guests)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDatastore, err)
	}
	p := &guestPublisher{
		Guests: services.NewGuests(n.jobs, n.host, serviceNode{n}, words), node: n, delegated: make(map[peer.ID]*Delegation),
	}
	if n.settings.guests > 0 {
		p.Serve()
	}
	return p, nil
}

// handle lets others ask for guests.
func (p *guestPublisher) handle() {
	if p != nil {
		p.node.world.Handle(string(guestApp), p2p.Handler{Deliver: p.answerWho})
		p.node.world.Handle(string(delegateApp), p2p.Handler{Deliver: p.introduceProvider})
	}
}

// stop ends publishing for others.
func (p *guestPublisher) stop() {
	if p != nil {
		p.Stop()
	}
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
		err = n.guests.Store.Add(ctx, w)
	}
	switch {
	case errors.Is(err, guests.ErrFull):
		err = &BusyError{RetryAfter: services.GuestsInterval}
	case err != nil && !errors.Is(err, ErrWord):
		err = fmt.Errorf("%w: %w", ErrDatastore, err)
	}
	if err != nil {
		return until, &OpError{Op: "publish for", Err: err}
	}
	n.guests.Check(w.Peer.ID) // it is there, perhaps at another address
	n.awaitWithdrawals(w.GUIDs)
	return w.Until, n.guests.publish(ctx, w.GUIDs, []peer.ID{w.Peer.ID})
}

// answerWho answers a node that asks who has an object.
func (a *guestPublisher) answerWho(ctx context.Context, in p2p.Inbound) ([]byte, error) {
	if len(in.Payload) != len(GUID{}) {
		return nil, errors.New("want a GUID")
	}
	return wire.Pack(a.who(ctx, GUID(in.Payload))), nil
}

func (a *guestPublisher) who(ctx context.Context, g GUID) *wire.GuestReply {
	reply := &wire.GuestReply{Self: a.selfHas(ctx, g), Words: a.delegations(g)}
	for _, word := range a.Store.Of(g, time.Now()) {
		reply.Words = append(reply.Words, word)
		if len(reply.Words) > wire.MaxGuests || proto.Size(reply) > wire.MaxPayload {
			reply.Words = reply.Words[:len(reply.Words)-1]
			break
		}
	}
	return reply
}

// introduce is the word of a guest by whom somebody looks for its peer ID, nil if it is none.
func (a *guestPublisher) introduce(p peer.ID) []byte {
	if a == nil {
		return nil
	}
	if word := a.Store.OfPeer(p); word != nil {
		return packWord(word.Signed)
	}
	return nil
}

func packWord(word *wire.GuestWord) []byte {
	if word == nil {
		return nil
	}
	return wire.Pack(&wire.GuestReply{Words: []*wire.GuestWord{word}})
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
		return n.guests.who(ctx, g), nil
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
	node *Node
	key  crypto.PubKey
	peer peer.ID

	publishing sync.Mutex // one Publish at a time
	owed       []GUID     // in order: what could not be taken back yet

	mu   sync.Mutex
	word *guests.Word // nil: the provider is not named
	has  []GUID       // in order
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
	a := n.guests
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.delegated[id] == nil {
		a.delegated[id] = &Delegation{node: n, key: key, peer: id}
	}
	return a.delegated[id], nil
}

// Payload returns what the provider has to sign, with the key of its peer ID and in the way of
// `ipfs key sign`. It names the provider's addresses until life is over.
func (d *Delegation) Payload(addrs []multiaddr.Multiaddr, life time.Duration) ([]byte, error) {
	return guests.Delegation(d.key, peer.AddrInfo{ID: d.peer, Addrs: addrs}, d.node.id, time.Now(), life)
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
	d.mu.Lock()
	defer d.mu.Unlock()
	d.word = &w
	return nil
}

// Hide stops naming the provider until Renew. Its objects stay published, because it may be back
// soon.
func (d *Delegation) Hide() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.word = nil
}

// named is the provider's word, nil if it is not named.
func (d *Delegation) named() *wire.GuestWord {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.word == nil || !d.word.Until.After(time.Now()) {
		return nil
	}
	return d.word.Signed
}

// Publish publishes all that the provider has, in the order given, and takes back what is no longer
// in the list. An empty list takes back everything.
func (d *Delegation) Publish(ctx context.Context, has []GUID) error {
	if err := d.node.mayPublish(GUID{}); err != nil {
		return err
	}
	d.publishing.Lock()
	defer d.publishing.Unlock()
	a := d.node.guests
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(a.Context(), cancel)() // the node leaves, or drains
	sorted := slices.Clone(has)
	slices.SortFunc(sorted, idspace.Compare)
	sorted = slices.Compact(sorted)
	d.mu.Lock()
	before := d.has
	d.has = sorted // before it is published: who finds it asks at once
	d.mu.Unlock()
	gone := without(before, sorted)
	if len(d.owed) > 0 {
		gone = append(gone, without(d.owed, sorted)...)
		slices.SortFunc(gone, idspace.Compare)
	}
	err := a.withdraw(ctx, gone, nil)
	if d.owed = nil; err != nil {
		d.owed = gone
	}
	if len(has) == 0 {
		return errors.Join(err, d.node.unpublishUnwritten(ctx, "unpublish", peerKey(delegateApp, d.peer)))
	}
	return errors.Join(err, a.show(ctx, delegateApp, []peer.ID{d.peer}), a.node.publishUnwrittenObjects(ctx, a.node.notServed(ProvidersApp, has)))
}

// Missing is how many of the provider's objects are not published, and how many it has.
func (d *Delegation) Missing() (missing, of int) {
	d.mu.Lock()
	has := d.has
	d.mu.Unlock()
	return len(d.node.notServed(ProvidersApp, has)), len(has)
}

// without lists what is in a and not in b. Both are in order.
func without(a, b []GUID) (only []GUID) {
	for _, g := range a {
		for len(b) > 0 && idspace.Compare(b[0], g) < 0 {
			b = b[1:]
		}
		if len(b) == 0 || b[0] != g {
			only = append(only, g)
		}
	}
	return only
}

// delegations are the words of the providers that have an object and let this node say so.
func (a *guestPublisher) delegations(g GUID) (words []*wire.GuestWord) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, p := range slices.Sorted(maps.Keys(a.delegated)) {
		d := a.delegated[p]
		if word := d.named(); word != nil && d.hasObject(g) {
			words = append(words, word)
		}
	}
	return words
}

func (d *Delegation) hasObject(g GUID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	_, has := slices.BinarySearchFunc(d.has, g, idspace.Compare)
	return has
}

// delegates reports whether one of them has an object, be it named or not.
func (a *guestPublisher) delegates(g GUID) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, d := range a.delegated { // unordered: any will do
		if d.hasObject(g) {
			return true
		}
	}
	return false
}

// introduceProvider says where a provider is by whose peer ID somebody looks for it.
func (a *guestPublisher) introduceProvider(_ context.Context, in p2p.Inbound) ([]byte, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if d := a.delegated[peer.ID(in.Payload)]; d != nil {
		return packWord(d.named()), nil
	}
	return nil, nil
}
