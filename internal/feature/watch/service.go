// Package watch tells a node when the servers of an object may have changed
// (docs/protocol/services.md).
//
// A watcher subscribes at each root of the object. A root notifies it when the object's pointers
// change, or when another node has become the root. A notification is only a hint: the watcher then
// looks the object up, and so relies on signed records alone. It also polls, slowly if enough roots
// have accepted the subscription, so a lost notification only delays a change.
package watch

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/feature/providers"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// The reserved applications of subscriptions and notifications.
const (
	SubscribeApp = "/tapestry/watch"
	NotifyApp    = "/tapestry/changed"
)

// Service implements both roles, watcher and root. It is safe for concurrent use.
type Service struct {
	node      *overlay.Node
	providers *providers.Service
	// send is node.SendTo, except in tests.
	send    func(ctx context.Context, to idspace.ID, app string, payload []byte) (overlay.Delivery, error)
	group   *job.Group
	changed job.Signal    // dirty or rescan has been set
	slots   chan struct{} // holds a value for each notification in flight
	sending job.Tracker   // the goroutines that empty the outboxes

	appQuota, internalQuota *semaphore.Weighted // see MaxWatches

	expected lru.Cache[pointers.Key, expectation] // of the latest watches

	mu      sync.Mutex
	watches map[uint64]*watch // this node's own, by token

	subscriptions map[idspace.ID]map[subscriber]*subscription // those of other nodes, by GUID
	perWatcher    map[account]int
	count         int
	outboxes      map[idspace.ID]*outbox  // by watcher; only those with senders
	dirty         map[idspace.ID]struct{} // objects whose pointers have changed
	rescan        bool                    // this node may have ceased to be a root
	leaving       bool                    // this node accepts no subscriptions
}

// New returns a Service.
func New(n *overlay.Node, p *providers.Service) *Service {
	expected := lru.MustNew[pointers.Key, expectation](maxExpectations)
	return &Service{
		node: n, providers: p, expected: expected, send: n.SendTo, group: job.NewGroup(), changed: job.NewSignal(),
		watches: map[uint64]*watch{}, subscriptions: map[idspace.ID]map[subscriber]*subscription{},
		perWatcher: map[account]int{}, dirty: map[idspace.ID]struct{}{},
		slots: make(chan struct{}, maxNotifying), outboxes: map[idspace.ID]*outbox{},
		appQuota: semaphore.NewWeighted(MaxWatches), internalQuota: semaphore.NewWeighted(MaxWatches),
	}
}

// Start registers the handlers, and starts the work of a root.
func (s *Service) Start() {
	s.node.HandleFunc(SubscribeApp, s.handleSubscribe)
	s.node.HandleFunc(NotifyApp, s.handleNotify)
	s.group.Go(s.serveSubscriptions)
}

// Stop ends all watches, and waits for the service's goroutines.
func (s *Service) Stop() { s.group.Stop() }

// PointersChanged reports that this node has stored or removed a pointer. It does not block.
func (s *Service) PointersChanged(guid idspace.ID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.subscriptions[guid] != nil {
		s.dirty[guid] = struct{}{}
		s.changed.Notify()
	}
}

// AnyPointerChanged reports that the pointers to any number of objects may have changed. It does
// not block.
func (s *Service) AnyPointerChanged() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.count > 0 {
		s.rescan = true
		s.changed.Notify()
	}
}

// Refresh makes all watches of this node repeat their lookups. It does not block.
func (s *Service) Refresh() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range s.watches {
		w.changed.Notify()
	}
}

// NeighborChanged reports that a neighbor has joined, gone or restarted. It does not block.
func (s *Service) NeighborChanged(neighbor idspace.ID) {
	s.AnyPointerChanged()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range s.watches {
		for i := range w.roots {
			// Notifications to a client may have been lost with its router.
			if w.roots[i].id == neighbor || s.node.P2P.IsClient() {
				w.roots[i].renew.Notify()
			}
		}
	}
}
