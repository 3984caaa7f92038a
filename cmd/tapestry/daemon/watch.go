package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/transfer"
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
	inTransition            // withdrawing or republishing has begun, and may have failed
	suspended               // withdrawn
	unannounced             // served, but never published; see maxAnnounced
)

// A watcher keeps the published objects in line with the files on disk. An object that no file can
// serve is suspended: the node withdraws it, but its files stay in the index and the store, so that
// it is published again when one of them is back.
type watcher struct {
	wake job.Signal
	stop context.CancelFunc

	mu         sync.Mutex
	suspects   map[tapestry.GUID]bool       // objects to check soon
	state      map[tapestry.GUID]suspension // modified only under the files lock
	generation int                          // counts the requests that have added or removed files
}

func (w *watcher) stateOf(g tapestry.GUID) suspension {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.state[g]
}

func (w *watcher) set(guids []tapestry.GUID, s suspension) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.state == nil {
		w.state = map[tapestry.GUID]suspension{}
	}
	for _, g := range guids {
		if s == notSuspended {
			delete(w.state, g)
		} else {
			w.state[g] = s
		}
	}
}

// marked returns those of guids that have a mark in the file store.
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
func (d *Daemon) suspect(g tapestry.GUID) {
	if !d.index.Has(g) {
		return
	}
	w := &d.watch
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.suspects == nil {
		w.suspects = map[tapestry.GUID]bool{}
	}
	w.suspects[g] = true
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// watchedServer is a content.Server that reports the objects that it may have failed to serve.
type watchedServer struct {
	*content.Server
	suspect func(tapestry.GUID)
}

// Deliver implements tapestry.Handler.
func (s watchedServer) Deliver(ctx context.Context, m tapestry.Message) ([]byte, error) {
	reply, err := s.Server.Deliver(ctx, m)
	if err != nil {
		g := m.GUID
		if n := len(m.Payload) - len(g); g.IsZero() && n >= 0 {
			g = tapestry.GUID(m.Payload[n:]) // a request that is sent to the node ends with the GUID
		}
		s.suspect(g)
	}
	return reply, err
}

// Stream implements tapestry.StreamHandler. The server returns no error, so the file is always
// checked afterwards.
func (s watchedServer) Stream(ctx context.Context, g tapestry.GUID, out network.Stream) {
	s.Server.Stream(ctx, g, out)
	s.suspect(g)
}

// watchedStore is the file index as a transfer.Store. It reports the objects that it cannot open.
type watchedStore struct{ d *Daemon }

// OpenObject implements transfer.Store.
func (s watchedStore) OpenObject(ctx context.Context, g tapestry.GUID) (transfer.Object, error) {
	o, err := s.d.index.OpenObject(ctx, g)
	if err != nil {
		s.d.suspect(g)
	}
	return o, err
}

// startWatcher starts the background checks. Close does not wait for them, because a disk may hang.
func (d *Daemon) startWatcher() error {
	ctx, stop := context.WithCancel(context.Background())
	d.watch.stop = stop
	go func() {
		if d.node.WaitReady(ctx) != nil {
			return
		}
		go d.checkSuspects(ctx)
		for job.Sleep(ctx, max(sweepInterval, time.Duration(d.sweep(ctx))*sweepTimePerFile)) {
		}
	}()
	return nil
}

func (d *Daemon) checkSuspects(ctx context.Context) {
	for w := &d.watch; ; {
		select {
		case <-ctx.Done():
			return
		case <-w.wake:
		}
		w.mu.Lock()
		guids := slices.Collect(maps.Keys(w.suspects))
		w.suspects = nil
		w.mu.Unlock()
		d.reconcile(ctx, guids)
	}
}

// sweep checks all objects and returns their number.
func (d *Daemon) sweep(ctx context.Context) int {
	guids := d.index.GUIDs()
	d.reconcile(ctx, guids)
	return len(guids)
}

func distinctGUIDs(items []content.Item) (guids []tapestry.GUID) {
	seen := map[tapestry.GUID]bool{}
	for _, item := range items {
		if !seen[item.GUID] {
			guids, seen[item.GUID] = append(guids, item.GUID), true
		}
	}
	return guids
}

// reconcile suspends those of guids that cannot be served, and resumes those that can again. It
// reads the disk without holding the files lock. The next sweep retries what fails.
func (d *Daemon) reconcile(ctx context.Context, guids []tapestry.GUID) {
	for len(guids) > 0 {
		generation := d.watch.advance(0)
		gone, back, reason := d.inspect(ctx, guids)
		if len(gone)+len(back) == 0 || ctx.Err() != nil || d.lockFiles(ctx) != nil {
			return
		}
		guids = nil
		if d.watch.advance(0) == generation {
			d.apply(ctx, gone, back, reason)
		} else { // The new files may serve these objects.
			guids = slices.Concat(gone, back)
		}
		d.unlockFiles()
	}
}

// inspect returns the objects to suspend, with the reason for the first, and those to resume.
func (d *Daemon) inspect(ctx context.Context, guids []tapestry.GUID) (gone, back []tapestry.GUID, reason error) {
	for _, g := range guids {
		if ctx.Err() != nil {
			break
		}
		state := d.watch.stateOf(g)
		if state == unannounced {
			continue
		}
		switch err := d.servable(ctx, g, state); {
		case err == nil && state != notSuspended:
			back = append(back, g)
		case err != nil && state != suspended:
			if gone = append(gone, g); reason == nil {
				reason = fmt.Errorf("%s: %w", d.index.Name(g), err)
			}
		}
	}
	return gone, back, reason
}

// servable returns nil if a file has the content of g. It hashes only files that have the right
// size and a new modification time, once for each such time.
func (d *Daemon) servable(ctx context.Context, g tapestry.GUID, state suspension) error {
	_, items := d.index.Split(g, nil)
	err := fs.ErrNotExist
	for _, item := range items {
		if state == suspended && beingWritten(item) {
			continue
		}
		f, openErr := item.Open(ctx)
		if err = openErr; err == nil {
			f.Close()
			break
		}
	}
	return err
}

// beingWritten reports whether a file was modified a moment ago. Without this test, every sweep
// would hash a disk image or database that changes constantly.
func beingWritten(item content.Item) bool {
	info, err := osFS{}.Stat(item.Name)
	return err == nil && !info.ModTime().Equal(item.Changed()) && time.Since(info.ModTime()).Abs() < sweepInterval
}

// apply suspends and resumes objects. The caller holds the files lock.
func (d *Daemon) apply(ctx context.Context, gone, back []tapestry.GUID, reason error) {
	if d.node.Status().Draining {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, suspendTimeout)
	defer cancel()
	unpublished := func(g tapestry.GUID) bool { return !d.index.Has(g) }
	err := errors.Join(d.suspend(ctx, slices.DeleteFunc(gone, unpublished), reason), d.resume(ctx, slices.DeleteFunc(back, unpublished)))
	if err != nil && !errors.Is(err, context.Canceled) && !errors.Is(err, tapestry.ErrClosed) && !errors.Is(err, tapestry.ErrDraining) {
		d.log.Warn("could not withdraw or republish some changed files; will retry", "error", err)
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

func (d *Daemon) suspend(ctx context.Context, guids []tapestry.GUID, reason error) error {
	if len(guids) == 0 {
		return nil
	}
	// Without the marks, the next start would delete the records of the withdrawn objects.
	if err := d.files.mark(ctx, guids, suspended); err != nil {
		return err
	}
	d.watch.set(guids, inTransition)
	var done []tapestry.GUID
	_, err := d.node.UnpublishObjects(ctx, content.App, slices.Values(guids), successes(&done))
	if d.watch.set(done, suspended); len(done) > 0 {
		d.log.Info("withdrew objects whose files cannot be served", "objects", len(done), "first", reason)
	}
	return err
}

func (d *Daemon) resume(ctx context.Context, guids []tapestry.GUID) error {
	if len(guids) == 0 {
		return nil
	}
	d.watch.set(guids, inTransition)
	var done []tapestry.GUID
	_, err := d.node.PublishObjects(ctx, content.App, slices.Values(guids), successes(&done))
	if len(done) > 0 {
		d.log.Info("republished objects whose files are back", "objects", len(done))
	}
	return errors.Join(err, d.resumed(ctx, done))
}

// resumed records that the node publishes guids, some of which may have been suspended.
func (d *Daemon) resumed(ctx context.Context, guids []tapestry.GUID) error {
	guids = d.watch.marked(guids)
	err := d.files.unmark(ctx, guids)
	if err == nil {
		d.watch.set(guids, notSuspended)
	}
	return err
}

// displaced returns the files of known that are at or below paths but are not among items: earlier
// versions, and files that were deleted or have become unreadable.
func displaced(known listing, paths []string, items []content.Item) (old []content.Item) {
	current := make(map[string]tapestry.GUID, len(items))
	for _, item := range items {
		current[item.Name] = item.GUID
	}
	const separator = string(filepath.Separator)
	for _, path := range paths {
		below := strings.TrimSuffix(filepath.Clean(path), separator) + separator
		for _, item := range slices.Concat(known.named(path), known.withPrefix(below)) {
			if current[item.Name] != item.GUID {
				old = append(old, item)
			}
		}
	}
	return old
}

// replacedFS is the file system of a version whose path was published again with other content.
// Such a version fails without being hashed, even if its size and modification time still match.
type replacedFS struct{}

// Open implements fs.FS.
func (replacedFS) Open(string) (fs.File, error) {
	return nil, errors.New("the file has changed since it was published")
}

// retire deletes the records of the earlier versions of items, which are in the index already. The
// last file of a published object stays in the index, unservable, so that reconcile withdraws the
// object; it goes when the path is next published. The caller holds the files lock.
func (d *Daemon) retire(ctx context.Context, known listing, items []content.Item) error {
	names := map[tapestry.GUID]map[string]bool{}
	for _, item := range items {
		for _, old := range known.named(item.Name) {
			if old.GUID == item.GUID {
				continue
			}
			if names[old.GUID] == nil {
				names[old.GUID] = map[string]bool{}
			}
			names[old.GUID][old.Name] = true
		}
	}
	var old, others []content.Item
	var dropped []tapestry.GUID
	for g := range names { // unordered: the objects are independent
		gone, stay := d.index.Split(g, names[g])
		old, others = append(old, gone...), append(others, stay...)
		switch {
		case len(gone) == 0:
		case len(stay) > 0:
			d.index.Keep(g, stay)
		case d.watch.stateOf(g) == suspended, d.watch.stateOf(g) == unannounced:
			d.index.Drop(g)
			dropped = append(dropped, g)
		default:
			d.index.Keep(g, []content.Item{content.Restored(replacedFS{}, gone[0], time.Time{})})
		}
	}
	if len(old) == 0 {
		return nil
	}
	d.watch.set(dropped, notSuspended)
	return errors.Join(d.files.replace(ctx, old, others), d.files.unmark(ctx, dropped))
}
