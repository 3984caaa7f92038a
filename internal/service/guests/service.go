package guests

import (
	"context"
	"errors"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/ipfs/go-log/v2"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"google.golang.org/protobuf/proto"
)

var logger = log.Logger("tapestry/pub")

// ReconcileInterval is how often a Service expires records, withdraws the objects of absent guests
// and retries failed publishes.
const ReconcileInterval = time.Minute

// Node is the part of a node's API that a Service uses.
type Node interface {
	// NodeID returns the overlay ID of a peer.
	NodeID(peer.ID) idspace.ID
	// ForEach applies op to objects of Config.ContentApp, and returns one error that summarizes the
	// failures. name identifies the operation in that error.
	ForEach(ctx context.Context, name string, guids iter.Seq[idspace.ID], op foreach.Operation) error
}

// Config configures a Service.
type Config struct {
	Network   string // name of the overlay, for logging
	Host      host.Host
	Store     *Store
	Publisher *publisher.Publisher // must have a datastore
	Schedule  *publisher.Schedule
	Ready     <-chan struct{} // closed when the node becomes an active member

	ContentApp  string // application under which content is published
	PeerApp     string // application under which guests in Store are published by peer ID
	DelegateApp string // application under which delegating guests are published by peer ID
}

// A Service publishes on behalf of guests, answers queries about them and monitors whether they are
// reachable. It is safe for concurrent use.
type Service struct {
	cfg   Config
	node  Node
	group *job.Group

	recovered job.Signal    // notified when an unreachable guest becomes reachable again
	dialSlots chan struct{} // semaphore for dials triggered by new records
	dialing   sync.Map      // set of the peer IDs that dialNow is dialing

	mu          sync.Mutex
	delegations map[peer.ID]*Delegation
}

// NewService returns a Service. Delegations work immediately; the guests in the store need Start.
func NewService(n Node, cfg Config) *Service {
	return &Service{
		cfg: cfg, node: n, group: job.NewGroup(),
		recovered:   job.NewSignal(),
		dialSlots:   make(chan struct{}, maxConcurrentDials),
		delegations: make(map[peer.ID]*Delegation),
	}
}

// Start starts publishing for and monitoring the guests in the store.
func (s *Service) Start() {
	s.group.Go(func() { s.reconcile(s.group.Context()) })
	s.group.Go(func() { s.monitor(s.group.Context()) })
}

// Stop stops all background work and cancels running calls of Delegation.Sync.
func (s *Service) Stop() { s.group.Stop() }

// Add stores a record that came from Open. Call Publish next.
func (s *Service) Add(ctx context.Context, r Record) error { return s.cfg.Store.Add(ctx, r) }

// Publish publishes the objects and the peer ID of a record that was just added.
func (s *Service) Publish(ctx context.Context, r Record) error {
	s.dialSoon(r.Peer.ID) // The guest may have new addresses.
	s.AwaitWithdrawals(r.GUIDs)
	return s.publish(ctx, r.GUIDs, []peer.ID{r.Peer.ID})
}

// AwaitWithdrawals orders a volatile publish of guids after any withdrawal that this Service has
// already decided on. Call it after registering the objects with the Schedule or the Store, and
// before publishing them.
func (s *Service) AwaitWithdrawals(guids []idspace.ID) {
	s.cfg.Publisher.AwaitWithdrawals(publisher.Keys(s.cfg.ContentApp, guids))
}

// reconcile keeps the published objects in sync with the store until ctx is done. Its first round
// republishes the guests' objects after a restart.
func (s *Service) reconcile(ctx context.Context) {
	select {
	case <-s.cfg.Ready:
	case <-ctx.Done():
	}
	store := s.cfg.Store
	for ctx.Err() == nil {
		unused, departed, err := store.Expire(ctx, time.Now())
		err = errors.Join(err, s.withdraw(ctx, unused, departed), s.publish(ctx, store.GUIDs(), store.Peers()))
		if err != nil && ctx.Err() == nil {
			logger.Warnw("cannot publish all objects of guests", "network", s.cfg.Network, "error", err)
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
	return errors.Join(s.publishPeers(ctx, s.cfg.PeerApp, peers), s.publishContent(ctx, slices.Values(guids)))
}

// publishContent publishes the content objects among guids that the node does not serve.
func (s *Service) publishContent(ctx context.Context, guids iter.Seq[idspace.ID]) error {
	const op = "provide"
	return s.node.ForEach(ctx, op, func(yield func(idspace.ID) bool) {
		// Collect a full batch before yielding it. The search for a few new objects among millions has
		// pauses, each of which would end a batch early.
		var pending []idspace.ID
		for chunk := range chunks(guids, foreach.BatchSize) {
			pending = append(pending, s.unserved(chunk)...)
			if len(pending) >= foreach.BatchSize {
				if !yieldAll(pending[:foreach.BatchSize], yield) {
					return
				}
				pending = slices.Delete(pending, 0, foreach.BatchSize)
			}
		}
		yieldAll(pending, yield)
	}, s.cfg.Publisher.VolatilePublishOp(op))
}

// unserved returns the content objects among guids that the node does not serve.
func (s *Service) unserved(guids []idspace.ID) []idspace.ID {
	_, unserved := s.cfg.Publisher.SplitServed(publisher.Keys(s.cfg.ContentApp, guids))
	return publisher.GUIDs(unserved)
}

// publishPeers publishes peers under their IDs, so that FindPeer reaches this node.
func (s *Service) publishPeers(ctx context.Context, app string, peers []peer.ID) (errs error) {
	var keys []pointers.Key
	for _, p := range peers {
		keys = append(keys, s.peerKey(app, p))
	}
	_, unserved := s.cfg.Publisher.SplitServed(keys)
	for _, key := range unserved {
		errs = errors.Join(errs, s.cfg.Publisher.PublishVolatile(ctx, "publish for", key))
	}
	return errs
}

func (s *Service) peerKey(app string, p peer.ID) pointers.Key {
	return pointers.Key{GUID: s.node.NodeID(p), App: app}
}

// withdraw withdraws the given peer IDs, and the given objects unless this node or another guest
// still provides them.
func (s *Service) withdraw(ctx context.Context, guids []idspace.ID, peers []peer.ID) (errs error) {
	for _, p := range peers {
		errs = errors.Join(errs, s.cfg.Publisher.UnpublishVolatile(ctx, "unpublish", s.peerKey(s.cfg.PeerApp, p)))
	}
	return errors.Join(errs, s.node.ForEach(ctx, "unpublish", slices.Values(guids), s.cfg.Publisher.UnpublishUnusedOp(s.inVolatileUse)))
}

// inVolatileUse reports whether an object is provided in a way that the journal does not record: by
// ProvideOnce, by a guest in the store or by a delegation.
func (s *Service) inVolatileUse(guid idspace.ID) bool {
	return s.cfg.Schedule.HasOnce(guid) || s.cfg.Store.Has(guid) || s.isDelegated(guid)
}

// SelfProvides reports whether this node provides an object itself, and not only on behalf of
// guests. The node's own objects are in the journal or in the schedule.
func (s *Service) SelfProvides(ctx context.Context, guid idspace.ID) bool {
	return s.cfg.Schedule.HasOnce(guid) || s.cfg.Publisher.IsJournaled(ctx, pointers.Key{GUID: guid, App: s.cfg.ContentApp})
}

// Providers returns the reply to a query for the providers of an object: whether this node is one,
// and as many records of guests as fit in a message.
func (s *Service) Providers(ctx context.Context, guid idspace.ID) *wire.GuestReply {
	reply := &wire.GuestReply{Self: s.SelfProvides(ctx, guid), Words: s.delegationRecords(guid)}
	for _, signed := range s.cfg.Store.Of(guid, time.Now()) {
		reply.Words = append(reply.Words, signed)
		if len(reply.Words) > wire.MaxGuests || proto.Size(reply) > wire.MaxPayload {
			reply.Words = reply.Words[:len(reply.Words)-1]
			break
		}
	}
	return reply
}

// PeerReply returns the encoded reply to a query for the addresses of p. It returns nil if the
// store has no record of p, or if p is unreachable.
func (s *Service) PeerReply(p peer.ID) []byte {
	if r := s.cfg.Store.OfPeer(p); r != nil {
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
