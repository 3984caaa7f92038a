package guests

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/ipfs/go-log/v2"
	"github.com/libp2p/go-libp2p/core/peer"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/hosted"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

var logger = log.Logger("tapestry/pub")

// ReconcileInterval is how often a Service expires records, withdraws the objects of absent guests
// and retries failed publishes.
const ReconcileInterval = time.Minute

// guestApp is the reserved application for asking a node which guests provide an object.
const guestApp = "/tapestry/guest"

// DelegateApp is the reserved application for querying the addresses of a delegating guest. It is
// separate from overlay.PeerApp because releases without delegations cannot parse its replies.
const DelegateApp = "/tapestry/delegate"

// Config configures a Service. With the zero value, it only finds the guests of other nodes.
type Config struct {
	MaxObjects  int // of the guests in the Store
	Delegations bool
}

// Enabled reports whether the node may publish on behalf of guests.
func (c Config) Enabled() bool { return c.MaxObjects > 0 || c.Delegations }

// A Service publishes on behalf of guests, answers queries about them and monitors whether they are
// reachable. It is safe for concurrent use.
type Service struct {
	cfg       Config
	node      *overlay.Node
	publisher *publisher.Publisher
	store     *Store // nil unless cfg.Enabled
	group     *job.Group

	recovered job.Signal    // notified when an unreachable guest becomes reachable again
	dialSlots chan struct{} // semaphore for dials triggered by new records
	dialing   sync.Map      // set of the peer IDs that dialNow is dialing

	mu          sync.Mutex
	delegations map[peer.ID]*Delegation
}

// OpenService returns a Service with the records that an earlier run has persisted.
func OpenService(ctx context.Context, n *overlay.Node, p *publisher.Publisher, cfg Config) (s *Service, err error) {
	s = &Service{
		cfg: cfg, node: n, publisher: p, group: job.NewGroup(),
		recovered:   job.NewSignal(),
		dialSlots:   make(chan struct{}, maxConcurrentDials),
		delegations: make(map[peer.ID]*Delegation),
	}
	if !cfg.Enabled() {
		return s, nil
	}
	disk := n.Store
	if disk == nil {
		return nil, fmt.Errorf("%w: WithGuests and WithDelegations need WithDatastore", overlay.ErrOption)
	}
	if cfg.MaxObjects == 0 {
		disk = nil // Leave the persisted records untouched until the node accepts guests again.
	}
	p.KeepWhile(s.inVolatileUse)
	s.store, err = openStore(ctx, disk, n.StoreKey("guests"), cfg.MaxObjects)
	return s, overlay.DatastoreError(err)
}

// Start registers the handlers, and starts publishing for and monitoring the guests in the store.
func (s *Service) Start() {
	if s.cfg.Enabled() {
		s.node.HandleFunc(guestApp, s.handleProvidersQuery)
		s.node.HandleFunc(DelegateApp, s.handleDelegationQuery)
	}
	if s.cfg.MaxObjects > 0 {
		s.node.GoWhenReady(s.group, s.reconcile)
		s.group.Spawn(s.monitor)
	}
}

// Stop stops all background work and cancels running calls of Delegation.Sync.
func (s *Service) Stop() { s.group.Stop() }

// PublishFor verifies and stores a provider record, and publishes its objects and its peer ID.
func (s *Service) PublishFor(ctx context.Context, signed *wire.GuestWord) (until time.Time, err error) {
	if err := s.node.CheckNotDraining(idspace.ID{}); err != nil {
		return until, err
	}
	r, err := Open(signed, time.Now())
	if err == nil && !r.Delegate.IsZero() {
		err = fmt.Errorf("%w: it lists no content", ErrInvalidRecord)
	}
	if err == nil {
		err = s.store.Add(ctx, r)
	}
	switch {
	case errors.Is(err, ErrFull):
		err = &overlay.BusyError{RetryAfter: ReconcileInterval}
	case err != nil && !errors.Is(err, ErrInvalidRecord):
		err = overlay.DatastoreError(err)
	}
	if err != nil {
		return until, &overlay.OpError{Op: "publish for", Err: err}
	}
	s.dialSoon(r.Peer.ID) // The guest may have new addresses.
	return r.Until, s.publish(ctx, r.GUIDs, []peer.ID{r.Peer.ID})
}

// Conditions reports a guest that lookups return with no address that can be dialed.
func (s *Service) Conditions() []health.Condition {
	if s.cfg.MaxObjects == 0 {
		return nil
	}
	var peers []string
	for _, r := range s.store.Latest() {
		if r.listensOnly() {
			peers = append(peers, r.Peer.ID.String())
		}
	}
	if len(peers) == 0 {
		return nil
	}
	return []health.Condition{{
		Kind: "guest_undialable", Severity: health.Warning,
		Text: fmt.Sprintf("downloads from the provider %s will hang: it has signed only addresses such as 0.0.0.0 (%d such providers in all)",
			slices.Min(peers), len(peers)),
		Fix: "set Kubo's Addresses.Announce to addresses that others can dial, and restart it",
	}}
}

// reconcile keeps the published objects in sync with the store until ctx is done. Its first round
// republishes the guests' objects after a restart.
func (s *Service) reconcile(ctx context.Context) {
	store := s.store
	for ctx.Err() == nil {
		unused, departed, err := store.Expire(ctx, time.Now())
		err = errors.Join(err, s.withdraw(ctx, unused, departed), s.publish(ctx, store.GUIDs(), store.Peers()))
		if err != nil && ctx.Err() == nil {
			logger.Warnw("cannot publish all objects of guests", "network", s.node.Network, "error", err)
		}
		select {
		case <-time.After(ReconcileInterval):
		case <-s.recovered:
		case <-ctx.Done():
		}
	}
}

// publish publishes the given objects and peer IDs, except those that are already published.
func (s *Service) publish(ctx context.Context, guids []idspace.ID, peers []peer.ID) error {
	return errors.Join(s.publishPeers(ctx, overlay.PeerApp, peers), s.publishContent(ctx, slices.Values(guids)))
}

func (s *Service) publishContent(ctx context.Context, guids iter.Seq[idspace.ID]) error {
	return hosted.Publish(ctx, s.publisher, "provide", publisher.ProvidersApp, guids)
}

// publishPeers publishes peers under their IDs, so that FindPeer reaches this node.
func (s *Service) publishPeers(ctx context.Context, app string, peers []peer.ID) (errs error) {
	var keys []pointers.Key
	for _, p := range peers {
		keys = append(keys, peerKey(app, p))
	}
	_, unserved := s.publisher.SplitServed(keys)
	for _, key := range unserved {
		errs = errors.Join(errs, s.publisher.PublishVolatile(ctx, "publish for", key))
	}
	return errs
}

func peerKey(app string, p peer.ID) pointers.Key {
	return pointers.Key{GUID: overlay.IDOf(p), App: app}
}

// withdraw withdraws the given peer IDs, and the given objects unless this node or another guest
// still provides them.
func (s *Service) withdraw(ctx context.Context, guids []idspace.ID, peers []peer.ID) (errs error) {
	for _, p := range peers {
		errs = errors.Join(errs, s.publisher.UnpublishVolatile(ctx, peerKey(overlay.PeerApp, p)))
	}
	return errors.Join(errs, hosted.Withdraw(ctx, s.publisher, "unpublish", publisher.ProvidersApp, guids))
}

// inVolatileUse reports whether an object is provided in a way that the journal does not record: by
// ProvideOnce, by a guest in the store or by a delegation.
func (s *Service) inVolatileUse(guid idspace.ID) bool {
	return s.publisher.Queue.HasOnce(guid) || s.store.Has(guid) || s.isDelegated(guid)
}

// Providers returns the reply to a query for the providers of an object: whether this node is one,
// and as many records of guests as fit in a message.
func (s *Service) Providers(ctx context.Context, guid idspace.ID) *wire.GuestReply {
	reply := &wire.GuestReply{Self: s.publisher.SelfProvides(ctx, guid), Words: s.delegationRecords(guid)}
	for _, signed := range s.store.Of(guid, time.Now()) {
		reply.Words = append(reply.Words, signed)
		if len(reply.Words) > wire.MaxGuests || proto.Size(reply)+proto.Size(&wire.GuestReply{More: true}) > wire.MaxPayload {
			reply.Words = reply.Words[:len(reply.Words)-1]
			reply.More = true
			break
		}
	}
	return reply
}

// PeerReply returns the encoded reply to a query for the addresses of p. It returns nil if the
// store has no record of p, or if p is unreachable.
func (s *Service) PeerReply(p peer.ID) []byte {
	if !s.cfg.Enabled() {
		return nil
	}
	if r := s.store.OfPeer(p); r != nil {
		return packReply(r.Signed)
	}
	return nil
}

func packReply(signed *wire.GuestWord) []byte {
	if signed == nil {
		return nil
	}
	return wire.Pack(&wire.GuestReply{Words: []*wire.GuestWord{signed}})
}
