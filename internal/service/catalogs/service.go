package catalogs

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ipfs/go-log/v2"
	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// App is the application of the streams that carry updates.
const App = "/tapestry/catalog"

var logger = log.Logger("tapestry/pub")

// Node is the part of an overlay.Node that a Service uses. Tests script it.
type Node interface {
	Handle(app string, h overlay.Handler)
	StepCatalogs(f func(node.Catalogs))
	OpenNeighborSession(ctx context.Context, neighbor idspace.ID, app string) (network.Stream, error)
	Record() *wire.SignedRecord
	Verify(ctx context.Context, r *wire.SignedRecord) error
	CountPointerTraffic(bytes int)
}

// A Service sends this node's catalog to the members, and receives theirs. It is safe for
// concurrent use.
type Service struct {
	node     Node
	group    *job.Group
	wake     job.Signal
	inUse    atomic.Bool // the own catalog has had a segment
	sessions atomic.Uint64
	inbound  inbound

	refreshing sync.Mutex // orders the snapshots

	mu        sync.Mutex
	view      *view
	feeds     map[idspace.ID]*feed
	progress  chan struct{} // closed and replaced when the view or a feed's status changes
	restoring int           // objects of the previous run that are not known to be findable
	withdrawn bool
}

// A view is an immutable snapshot of the own catalog and the overlay.
type view struct {
	node.Overlay
	version  uint64
	segments []segment // the most recently changed first
	ids      map[catalog.ID]bool
	objects  int
}

// A segment is a snapshot of a signed segment.
type segment struct {
	catalog.Contents
	header  *wire.SignedRecord
	expires time.Time
	version uint64
}

// New returns a Service.
func New(n Node) *Service {
	return &Service{
		node: n, group: job.NewGroup(), wake: job.NewSignal(),
		view: new(view), feeds: make(map[idspace.ID]*feed), progress: make(chan struct{}),
	}
}

// SetRestoring sets the number of objects that the catalog has from the previous run. It must be
// called before Start.
func (s *Service) SetRestoring(objects int) {
	s.restoring = objects
	s.inUse.Store(objects > 0)
}

// Start registers the handler and starts the feeds.
func (s *Service) Start() {
	s.node.Handle(App, overlay.Handler{Session: s.serveStream})
	s.group.Go(s.run)
}

// Stop stops the feeds and waits for them.
func (s *Service) Stop() { s.group.Stop() }

// Changed reports that the catalog or the overlay may have changed. It does not block.
func (s *Service) Changed() {
	if s.inUse.Load() {
		s.wake.Notify()
	}
}

// pollInterval is how often the view is refreshed without a reported change, to renew headers.
const pollInterval = 5 * time.Second

func (s *Service) run() {
	var poll <-chan time.Time
	for {
		select {
		case <-s.wake:
		case <-poll:
		case <-s.group.Done():
			return
		}
		for more := true; more; {
			more = false
			s.node.StepCatalogs(func(c node.Catalogs) { more = c.Publisher.RenewSegments(c.Env) })
		}
		if poll = nil; s.refresh().objects > 0 {
			poll = time.After(pollInterval)
		}
	}
}

// refresh takes a new snapshot, and starts or stops feeds to match it.
func (s *Service) refresh() *view {
	s.refreshing.Lock()
	defer s.refreshing.Unlock()
	s.mu.Lock()
	last := s.view
	s.mu.Unlock()
	v := last
	s.node.StepCatalogs(func(c node.Catalogs) { v = snapshot(c, last) })

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.withdrawn {
		return s.view
	}
	s.view = v
	for id, f := range s.feeds { // unordered: feeds are independent
		// Until the catalog has been converted to pointers, any node that holds it may be a root.
		generation, member := v.Members[id]
		if member && generation != f.generation || !member && (v.Small || len(v.segments) == 0 || f.stalled()) {
			f.cancel()
			delete(s.feeds, id)
		} else {
			f.wake.Notify()
		}
	}
	inDemand := len(v.segments) > 0 && (v.Small || len(s.feeds) > 0) // not after a restart in a large overlay
	for id, generation := range v.Members {                          // unordered: feeds are independent
		if s.feeds[id] == nil && inDemand {
			s.feeds[id] = s.startFeed(id, generation)
		}
	}
	s.report()
	return v
}

// snapshot returns the current view. It omits the segments until all have been signed, because a
// member drops those that a session does not list.
func snapshot(c node.Catalogs, last *view) *view {
	own := c.Served.Catalog()
	v := &view{Overlay: c.Overlay(), version: own.Version(), objects: own.Len()}
	if v.version == last.version {
		v.segments, v.ids = last.segments, last.ids
		return v
	}
	v.ids = make(map[catalog.ID]bool, len(last.ids))
	now := time.Now()
	for _, seg := range own.Segments() {
		h := seg.State.Header()
		if h == nil {
			return &view{Overlay: v.Overlay, objects: v.objects}
		}
		v.ids[seg.ID] = true
		v.segments = append(v.segments, segment{seg.Contents(), h.Signed, now.Add(h.Expires().Sub(c.Env.Now())), seg.State.Version})
	}
	slices.SortFunc(v.segments, func(a, b segment) int { return cmp.Compare(b.version, a.version) })
	return v
}

// report wakes the goroutines that wait for progress. It requires s.mu.
func (s *Service) report() {
	close(s.progress)
	s.progress = make(chan struct{})
	if v := s.view; s.restoring > 0 && v.Joined {
		s.restoring = min(s.restoring, v.objects)
		if v.Small && len(v.segments) > 0 && s.allFeeds(func(f *feed) bool { return f.synced }) {
			s.restoring = 0
		}
	}
}

// allFeeds requires s.mu.
func (s *Service) allFeeds(ok func(*feed) bool) bool {
	for _, f := range s.feeds { // unordered: all are checked
		if !ok(f) {
			return false
		}
	}
	return true
}

// await waits until done, which is called with s.mu held, returns true.
func (s *Service) await(ctx context.Context, done func() bool) error {
	for {
		s.mu.Lock()
		ok, progress := done(), s.progress
		s.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-progress:
		case <-ctx.Done():
			return ctx.Err()
		case <-s.group.Done():
			return ErrUnavailable
		}
	}
}

// Restoring returns how many objects of the previous run have neither reached all members nor left
// the catalog.
func (s *Service) Restoring() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.restoring
}

// Warnings describes the members that lack objects of the catalog, and are not about to get them.
func (s *Service) Warnings() (warnings []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, f := range s.feeds { // unordered: sorted below
		refusedObjects := 0
		for _, seg := range s.view.segments {
			if f.segments[seg.ID].state == refused {
				refusedObjects += seg.Len()
			}
		}
		if refusedObjects > 0 {
			warnings = append(warnings, fmt.Sprintf("member %s has no capacity for %d of this node's objects: "+
				"raise --max-pointer-memory or the other limits on pointers there (WithLimits)", id.Short(), refusedObjects))
		} else if f.stalled() && s.view.Small {
			warnings = append(warnings, fmt.Sprintf("member %s does not receive this node's objects: %v", id.Short(), f.err))
		}
	}
	slices.Sort(warnings)
	return warnings
}
