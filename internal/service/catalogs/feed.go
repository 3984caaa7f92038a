package catalogs

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A feed keeps one member's copy of the catalog current. Only its goroutine modifies it, and holds
// Service.mu to do so.
type feed struct {
	member     idspace.ID
	generation uint64
	wake       job.Signal
	cancel     context.CancelFunc

	session
	failingSince time.Time // when updates began to fail; zero once the member makes progress again
	err          error     // of the last update that failed
	ended        bool      // the member knows that the catalog is withdrawn
}

// A session is what the member is known to have since the feed last started over.
type session struct {
	number   uint64 // 0 before the first update
	segments map[catalog.ID]copyOf
	listed   bool   // every segment has been mentioned
	synced   bool   // the member has been told that there is no backlog
	version  uint64 // the member's segments are as in this version of the catalog
	sentAt   time.Time
	retryAt  time.Time // when refused segments are offered again; zero if there are none
}

// copyOf is the state of a segment at the member.
type copyOf struct {
	state   copyState
	version uint64 // if stored
}

type copyState uint8

const (
	unmentioned copyState = iota
	missing               // the member has asked for the list
	unconfirmed           // likewise, but has since refused another, so the segment is offered again first
	refused
	stored
)

const (
	// maxLists is the number of lists in an update, which must fit in wire.MaxCatalogUpdate.
	maxLists = 3
	// refusalBackoff is the time after which refused segments are offered again.
	refusalBackoff = time.Minute
)

// startFeed requires s.mu.
func (s *Service) startFeed(member idspace.ID, generation uint64) *feed {
	ctx, cancel := context.WithCancel(s.group.Context())
	f := &feed{member: member, generation: generation, wake: job.NewSignal(), cancel: cancel}
	s.group.Go(func() { s.runFeed(ctx, f) })
	return f
}

func (s *Service) runFeed(ctx context.Context, f *feed) {
	backoff := job.Backoff{Min: 100 * time.Millisecond, Max: 5 * time.Second}
	for !f.ended {
		s.mu.Lock()
		v := s.view
		u, due := f.next(v, s.withdrawn, time.Now())
		if u == nil && f.version != v.version {
			f.version = v.version
			s.report()
		}
		s.mu.Unlock()
		if u == nil {
			if !f.sleep(ctx, due) {
				return
			}
			continue
		}
		if u.Session = f.number; u.First {
			u.Session = s.sessions.Add(1)
		}
		reply, err := s.exchange(ctx, f.member, u.CatalogUpdate)
		s.record(f, u, reply, err)
		if f.synced {
			backoff.Reset()
		} else if err != nil && !job.Sleep(ctx, backoff.Next()) {
			return
		}
	}
}

// sleep waits for a change, or until due unless that is zero. It returns false if ctx is done.
func (f *feed) sleep(ctx context.Context, due time.Time) bool {
	var timeout <-chan time.Time
	if !due.IsZero() {
		timeout = time.After(time.Until(due))
	}
	select {
	case <-f.wake:
	case <-timeout:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// An update is a message with what is needed to record its result.
type update struct {
	*wire.CatalogUpdate
	versions []uint64 // of Segments
	version  uint64   // of the catalog, if the update covers all changes to stored segments; else 0
}

func (u *update) add(seg segment, withList bool, now time.Time) {
	m := &wire.CatalogSegment{Id: uint64(seg.ID), Header: seg.header, LeftS: uint32(max(seg.expires.Sub(now), 0) / time.Second), Removed: seg.Removed}
	if withList {
		m.List = seg.Objects.Packed()
	}
	u.Segments, u.versions = append(u.Segments, m), append(u.versions, seg.version)
}

// next returns the update to send now. If there is none, it returns when one is due, or zero if
// that depends on a change.
func (f *feed) next(v *view, withdrawn bool, now time.Time) (u *update, due time.Time) {
	u = &update{CatalogUpdate: &wire.CatalogUpdate{First: f.number == 0}}
	if withdrawn {
		u.Withdrawn = true
		return u, due
	}
	if u.First && len(v.segments) == 0 && f.failingSince.IsZero() {
		return nil, due
	}
	if f.addChanges(u, v, now) {
		u.version = v.version
	}
	u.Listed = f.listed || u.version != 0
	lacking := f.addLists(u, v, now)
	u.Backlog = !f.synced && (!f.listed || lacking)
	if len(u.Segments)+len(u.Dropped) > 0 || !f.synced {
		return u, due
	}
	if due = f.retryAt; f.holdsAny() && (due.IsZero() || f.sentAt.Add(lease.Period).Before(due)) {
		due = f.sentAt.Add(lease.Period)
	}
	if due.IsZero() || due.After(now) {
		return nil, due
	}
	return u, due
}

// addChanges adds the segments that are gone, have changed or are to be offered. It reports whether
// all of them fit.
func (f *feed) addChanges(u *update, v *view, now time.Time) (all bool) {
	for id := range f.segments { // unordered: the rest goes into the next update
		if !v.ids[id] {
			if len(u.Dropped) == wire.MaxCatalogSegments {
				return false
			}
			u.Dropped = append(u.Dropped, uint64(id))
		}
	}
	for _, seg := range v.segments {
		c := f.segments[seg.ID]
		offer := c.state == unconfirmed || c.state == unmentioned && !f.sendsUnasked()
		if offer || c.state == stored && c.version != seg.version {
			if len(u.Segments) == wire.MaxCatalogSegments-maxLists {
				return false
			}
			u.add(seg, false, now)
		}
	}
	return true
}

// sendsUnasked reports whether the list of a new segment is sent without offering it first.
func (f *feed) sendsUnasked() bool { return f.listed && f.retryAt.IsZero() }

// addLists adds the lists that the member needs, newest first because callers wait for those. It
// reports whether the member may lack others after this update.
func (f *feed) addLists(u *update, v *view, now time.Time) (lacking bool) {
	lists := 0
	for _, seg := range v.segments {
		switch c := f.segments[seg.ID]; {
		case c.state == stored || c.state == refused:
		case lists < maxLists && (c.state == missing || c.state == unmentioned && f.sendsUnasked()):
			u.add(seg, true, now)
			lists++
		default:
			lacking = true
		}
	}
	return lacking
}

// stalled reports whether updates have been failing for so long that no caller should wait for
// them.
func (f *feed) stalled() bool {
	return !f.failingSince.IsZero() && time.Since(f.failingSince) >= MemberTimeout
}

func (f *feed) holdsAny() bool {
	for _, c := range f.segments { // unordered: any will do
		if c.state == stored {
			return true
		}
	}
	return false
}

// record applies the result of an update to f.
func (s *Service) record(f *feed, u *update, reply *wire.CatalogReply, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.report()
	now := time.Now()
	if err != nil {
		logger.Debugw("cannot update a catalog", "member", f.member, "error", err)
		f.session, f.failingSince, f.err = session{}, cmp.Or(f.failingSince, now), err
		return
	}
	if !u.Backlog || slices.ContainsFunc(u.Segments, func(m *wire.CatalogSegment) bool { return len(m.List) > 0 }) {
		f.failingSince = time.Time{}
	}
	f.apply(u, reply, now)
}

func (f *feed) apply(u *update, reply *wire.CatalogReply, now time.Time) {
	if u.First {
		f.number, f.segments = u.Session, make(map[catalog.ID]copyOf)
	}
	f.listed, f.synced, f.ended, f.sentAt, f.version = u.Listed, !u.Backlog, u.Withdrawn, now, max(f.version, u.version)
	for _, id := range u.Dropped {
		delete(f.segments, catalog.ID(id))
	}
	if len(reply.Refused) > 0 {
		f.replace(missing, unconfirmed) // Do not send lists that would be refused as well.
		f.retryAt = cmp.Or(f.retryAt, now.Add(refusalBackoff))
	}
	for i, m := range u.Segments {
		c := copyOf{stored, u.versions[i]}
		if slices.Contains(reply.Refused, m.Id) {
			c.state = refused
		} else if slices.Contains(reply.Missing, m.Id) {
			c.state = missing
		}
		f.segments[catalog.ID(m.Id)] = c
	}
	if !f.retryAt.IsZero() && !f.retryAt.After(now) {
		f.replace(refused, unconfirmed)
		f.retryAt = time.Time{}
	}
}

func (f *feed) replace(from, to copyState) {
	for id, c := range f.segments { // unordered: all are changed
		if c.state == from {
			f.segments[id] = copyOf{state: to}
		}
	}
}
