package catalogs

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
)

// ErrUnavailable means that a segment cannot reach every member. Its objects must be published as
// pointers instead.
var ErrUnavailable = errors.New("the overlay does not store catalogs")

const (
	// MemberTimeout is how long a publish waits for a member. It is long enough for the failure
	// detector to remove a dead one.
	MemberTimeout = 20 * time.Second
	// flushTimeout is how long a withdrawal waits for the members.
	flushTimeout = 3 * time.Second
)

// Usable reports whether new objects should go into the catalog.
func (s *Service) Usable() bool {
	o := s.overlay()
	s.mu.Lock()
	defer s.mu.Unlock()
	return o.Joined && o.Small && !s.withdrawn && s.allFeeds(func(f *feed) bool { return !f.stalled() })
}

// Small reports whether the catalog stands in for pointers, and is not being converted to them.
func (s *Service) Small() bool { return s.overlay().Small }

func (s *Service) overlay() (o node.Overlay) {
	s.node.StepCatalogs(func(c node.Catalogs) { o = c.Overlay() })
	return o
}

// Add starts serving the objects of a segment, if admit returns true on the core's goroutine. See
// publish.Publisher.AddSegment for existing. If Add returns true, the caller must call Place.
func (s *Service) Add(c catalog.Contents, existing bool, admit func() bool) (added bool) {
	s.inUse.Store(true)
	s.node.StepCatalogs(func(core node.Catalogs) { added = admit() && core.Publisher.AddSegment(core.Env, c, existing) })
	return added
}

// Place waits until every member has stored a segment. If that fails, it deletes the segment.
func (s *Service) Place(ctx context.Context, id catalog.ID) error {
	within, cancel := context.WithTimeout(ctx, MemberTimeout)
	defer cancel()
	s.refresh()
	failed := false
	err := s.await(within, func() bool {
		v := s.view
		failed = !v.Joined || !v.Small || s.withdrawn || !s.allFeeds(func(f *feed) bool { return f.segments[id].state != refused })
		return failed || v.version != 0 && (!v.ids[id] || s.allFeeds(func(f *feed) bool { return f.segments[id].state == stored }))
	})
	if failed || err != nil && ctx.Err() == nil {
		err = ErrUnavailable
	}
	s.node.StepCatalogs(func(c node.Catalogs) { c.Publisher.EndSegment(c.Env, id, err == nil) })
	return err
}

// Flush waits until the members that respond know of all objects that have been removed from the
// catalog, but only for a few seconds.
func (s *Service) Flush(ctx context.Context) {
	if !s.inUse.Load() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	version := s.refresh().version
	_ = s.await(ctx, func() bool { // The roots have the tombstones in any case.
		return s.withdrawn || s.allFeeds(func(f *feed) bool { return f.version >= version || !f.failingSince.IsZero() })
	})
}

// Withdraw stops serving the catalog permanently, and returns its segments. The members stop
// returning its objects, but keep it for the next run of this node.
func (s *Service) Withdraw(ctx context.Context) (segments []catalog.Contents) {
	s.mu.Lock()
	s.withdrawn, s.restoring = true, 0
	for _, f := range s.feeds { // unordered: feeds are independent
		f.wake.Notify()
	}
	s.report()
	s.mu.Unlock()
	if !s.inUse.Load() {
		return nil
	}
	s.node.StepCatalogs(func(c node.Catalogs) { segments = c.Served.ClearCatalog() })
	ctx, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	_ = s.await(ctx, func() bool { // A member that is not told lets the catalog expire.
		return s.allFeeds(func(f *feed) bool { return f.ended || !f.failingSince.IsZero() })
	})
	return segments
}

// AwaitTooLarge waits until the catalog has objects although the overlay is not small. It returns
// up to limit segments, whose objects must be published as pointers.
func (s *Service) AwaitTooLarge(ctx context.Context, limit int) (segments []catalog.Contents, err error) {
	if s.inUse.Load() {
		s.refresh()
	}
	err = s.await(ctx, func() bool {
		v := s.view
		if !v.Joined || v.Small || s.withdrawn {
			return false
		}
		for _, i := range rand.Perm(len(v.segments))[:min(limit, len(v.segments))] {
			segments = append(segments, v.segments[i].Contents)
		}
		return len(segments) > 0
	})
	return segments, err
}
