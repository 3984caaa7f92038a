package share

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

const (
	// All files are checked every sweepInterval, or less often if that leaves less than
	// sweepTimePerFile for each.
	sweepInterval    = time.Minute
	sweepTimePerFile = 5 * time.Millisecond
	// suspendTimeout bounds how long a check holds the files lock.
	suspendTimeout = 5 * time.Minute
)

// A suspension is the state of an object whose files could not be served.
type suspension uint8

const (
	notSuspended suspension = iota
	inTransition            // withdrawing or publishing has begun, and may have failed or await the join
	suspended               // withdrawn
	unannounced             // served, but never published; see maxAnnounced
)

// A watcher keeps the published objects in line with the files on disk. An object that no file can
// serve is suspended: the node withdraws it, but its files stay in the index and the store, so that
// it is published again when one of them is back.
//
// A file is checked whenever it is requested, and all files once a minute, or less often if there
// are over 12,000. Only those whose time or inode has changed are hashed.
type watcher struct {
	suspects worklist    // objects to check soon
	reported worklist    // objects to hash again; see recheck
	failed   atomic.Bool // an object was found unservable; see probeShares

	mu         sync.Mutex
	state      map[tapestry.GUID]suspension // modified only under the files lock
	withdrawn  int                          // the entries of state that are suspended
	reason     error                        // for the latest suspension
	generation int                          // counts the requests that have added or removed files
}

func newWatcher() *watcher {
	return &watcher{
		suspects: worklist{wake: job.NewSignal()},
		reported: worklist{wake: job.NewSignal()},
		state:    map[tapestry.GUID]suspension{},
	}
}

// A worklist is a set of objects that one goroutine works on.
type worklist struct {
	wake  job.Signal
	mu    sync.Mutex
	guids map[tapestry.GUID]bool
}

func (l *worklist) add(g tapestry.GUID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.guids == nil {
		l.guids = map[tapestry.GUID]bool{}
	}
	l.guids[g] = true
	l.wake.Notify()
}

// take waits for objects and removes them. It returns nil when ctx is done.
func (l *worklist) take(ctx context.Context) []tapestry.GUID {
	select {
	case <-ctx.Done():
		return nil
	case <-l.wake:
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	guids := slices.Collect(maps.Keys(l.guids))
	l.guids = nil
	return guids
}

func (w *watcher) stateOf(g tapestry.GUID) suspension {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state[g]
}

func (w *watcher) set(guids []tapestry.GUID, s suspension) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, g := range guids {
		if w.state[g] == suspended {
			w.withdrawn--
		}
		if s == suspended {
			w.withdrawn++
		}
		if s == notSuspended {
			delete(w.state, g)
		} else {
			w.state[g] = s
		}
	}
}

// marked returns those of guids that have a mark in the store.
func (w *watcher) marked(guids []tapestry.GUID) []tapestry.GUID {
	return slices.DeleteFunc(slices.Clone(guids), func(g tapestry.GUID) bool { return w.stateOf(g) == notSuspended })
}

// advance adds n to the generation and returns the result.
func (w *watcher) advance(n int) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.generation += n
	return w.generation
}

// suspect schedules a check of the files of g. It does not block.
func (s *Service) suspect(g tapestry.GUID) {
	if s.index.Has(g) {
		s.watch.suspects.add(g)
	}
}

// Watch checks the files on disk until ctx is done. Do not wait for it to return: a disk may hang.
func (s *Service) Watch(ctx context.Context) {
	if s.node.WaitReady(ctx) != nil {
		return
	}
	go s.checkSuspects(ctx)
	go s.checkReported(ctx)
	go s.watchShares(ctx)
	for ctx.Err() == nil {
		objects := s.sweep(ctx)
		job.Sleep(ctx, max(sweepInterval, time.Duration(objects)*sweepTimePerFile))
	}
}

func (s *Service) checkSuspects(ctx context.Context) {
	for ctx.Err() == nil {
		s.reconcile(ctx, s.watch.suspects.take(ctx))
	}
}

// sweep checks all objects and returns their number.
func (s *Service) sweep(ctx context.Context) int {
	guids := s.index.GUIDs()
	s.reconcile(ctx, guids)
	return len(guids)
}

func distinctGUIDs(items []content.Item) (guids []tapestry.GUID) {
	seen := make(map[tapestry.GUID]bool, len(items))
	for _, item := range items {
		if !seen[item.GUID] {
			guids = append(guids, item.GUID)
			seen[item.GUID] = true
		}
	}
	return guids
}

// reconcile suspends those of guids that cannot be served, and resumes those that can again. It
// reads the disk without holding the files lock. The next sweep retries what fails.
func (s *Service) reconcile(ctx context.Context, guids []tapestry.GUID) {
	for len(guids) > 0 {
		generation := s.watch.advance(0)
		gone, back, reason := s.inspect(ctx, guids)
		if len(gone)+len(back) == 0 || ctx.Err() != nil || s.lockFiles(ctx) != nil {
			return
		}
		guids = nil
		if s.watch.advance(0) == generation {
			s.apply(ctx, gone, back, reason)
		} else { // The new files may serve these objects.
			guids = slices.Concat(gone, back)
		}
		s.unlockFiles()
	}
}

// inspect returns the objects to suspend, with the reason for the first, and those to resume.
func (s *Service) inspect(ctx context.Context, guids []tapestry.GUID) (gone, back []tapestry.GUID, reason error) {
	for _, g := range guids {
		if ctx.Err() != nil {
			break
		}
		state := s.watch.stateOf(g)
		err := s.servable(ctx, g, state)
		if isInconclusive(err) {
			continue
		}
		if err != nil && s.index.Has(g) {
			s.watch.failed.Store(true)
		}
		switch {
		case state == unannounced:
		case err == nil && state != notSuspended:
			back = append(back, g)
		case err != nil && state != suspended:
			gone = append(gone, g)
			if reason == nil {
				reason = fmt.Errorf("%s: %w", s.index.Name(g), err)
			}
		}
	}
	return gone, back, reason
}

// servable returns nil if a file has the content of g. It hashes only files that have the right
// size and a new modification time, once for each such time. A manifest also needs a file of its
// folder. The error is inconclusive if that of any file is.
func (s *Service) servable(ctx context.Context, g tapestry.GUID, state suspension) error {
	_, items := s.index.Split(g, nil)
	reason := fs.ErrNotExist
	for _, item := range items {
		err := s.checkItem(ctx, item, state)
		if err == nil {
			return nil
		}
		if !isInconclusive(reason) {
			reason = err
		}
	}
	return reason
}

func (s *Service) checkItem(ctx context.Context, item content.Item, state suspension) error {
	sh := s.shares.at(item.Name)
	if sh != nil {
		if err := s.checkFolder(sh); err != nil {
			return err
		}
	}
	return disks.do(item.Name, item.Size, func() error {
		switch {
		case sh == nil && (state == suspended || state == unannounced) && beingWritten(item):
			return fs.ErrNotExist
		case state != suspended && !isModified(item): // A chmod or a remount must not hash everything.
			return item.Check()
		}
		return verify(ctx, item)
	})
}

// isInconclusive reports whether the failure of a check says nothing about the file, because the
// process lacks a resource, or has stopped waiting.
func isInconclusive(err error) bool {
	return atomicfile.Shortage(err) || errors.Is(err, errStalled) || errors.Is(err, context.Canceled)
}

// check is item.Check, but does not wait for a stalled disk.
func check(item content.Item) error { return disks.do(item.Name, 0, item.Check) }

func verify(ctx context.Context, item content.Item) error {
	f, err := item.Open(ctx)
	if err != nil {
		return err
	}
	return f.Close()
}

// isModified reports whether a file has another modification time than when it was last hashed.
func isModified(item content.Item) bool {
	info, err := osFS{}.Stat(item.Name)
	return err == nil && !info.ModTime().Equal(item.Changed())
}

// beingWritten reports whether a file was modified a moment ago. Without this test, every sweep
// would hash a disk image or database that changes constantly.
func beingWritten(item content.Item) bool {
	info, err := osFS{}.Stat(item.Name)
	return err == nil && !info.ModTime().Equal(item.Changed()) && time.Since(info.ModTime()).Abs() < sweepInterval
}

// apply suspends and resumes objects. The caller holds the files lock.
func (s *Service) apply(ctx context.Context, gone, back []tapestry.GUID, reason error) {
	if s.node.Status().Draining {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, suspendTimeout)
	defer cancel()
	unpublished := func(g tapestry.GUID) bool { return !s.index.Has(g) }
	err := errors.Join(s.suspend(ctx, slices.DeleteFunc(gone, unpublished), reason), s.resume(ctx, slices.DeleteFunc(back, unpublished)))
	if err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, tapestry.ErrClosed) && !errors.Is(err, tapestry.ErrDraining) {
		s.cfg.Log.Warn("could not withdraw or republish some changed files; will retry", "error", err)
	}
}

// successes returns an option that appends the objects that succeed to done.
func successes(done *[]tapestry.GUID) tapestry.BulkOption {
	return tapestry.OnEach(func(g tapestry.GUID, err error) {
		if err == nil {
			*done = append(*done, g)
		}
	})
}

func (s *Service) suspend(ctx context.Context, guids []tapestry.GUID, reason error) error {
	if len(guids) == 0 {
		return nil
	}
	// Without the marks, the next start would delete the records of the withdrawn objects.
	if err := s.store.mark(ctx, guids, suspended); err != nil {
		return err
	}
	s.watch.set(guids, inTransition)
	var done []tapestry.GUID
	_, err := s.node.UnpublishObjects(ctx, content.App, slices.Values(guids), successes(&done))
	s.watch.mu.Lock()
	s.watch.reason = reason
	s.watch.mu.Unlock()
	s.watch.set(done, suspended)
	if len(done) > 0 {
		s.cfg.Log.Info("withdrew objects whose files cannot be served", "objects", len(done), "first", reason)
	}
	return err
}

func (s *Service) resume(ctx context.Context, guids []tapestry.GUID) error {
	if len(guids) == 0 {
		return nil
	}
	s.watch.set(guids, inTransition)
	var done []tapestry.GUID
	_, err := s.node.PublishObjects(ctx, content.App, slices.Values(guids), successes(&done))
	if len(done) > 0 {
		s.cfg.Log.Info("republished objects whose files are back", "objects", len(done))
	}
	return errors.Join(err, s.resumed(ctx, done))
}

// resumed records that the node publishes guids, some of which may have been suspended.
func (s *Service) resumed(ctx context.Context, guids []tapestry.GUID) error {
	guids = s.watch.marked(guids)
	err := s.store.unmark(ctx, guids)
	if err == nil {
		s.watch.set(guids, notSuspended)
	}
	return err
}
