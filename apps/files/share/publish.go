package share

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
)

// Publish hashes the files, persists their records, adds them to the file index and publishes them.
// Files that fail to publish are removed from the index again. Unreadable files do not prevent the
// others from being published. Unchanged files are not hashed again. What was published from the
// same paths is forgotten if it has been replaced, deleted or excluded, and suspended if it is
// unreadable.
func (s *Service) Publish(ctx context.Context, q control.PublishRequest) (control.PublishReply, error) {
	return s.publishPaths(ctx, q, readMountTable)
}

func (s *Service) publishPaths(ctx context.Context, q control.PublishRequest, readTable func() string) (control.PublishReply, error) {
	known := listing(s.index.At(q.Paths...))
	found, err := s.collect(ctx, osFS{}, q, hashCache{known})
	items := found.items
	old := displaced(known, items)
	// This runs after the lock is released, and also if none of the paths exists any more.
	defer s.reconcile(ctx, distinctGUIDs(old))
	if err != nil {
		return control.PublishReply{}, err
	}
	mounts := s.noteMounts(ctx, readTable, items)
	reply, err := s.publishItems(ctx, items, old, found.dirs...)
	if err != nil {
		return reply, err
	}
	reply.Failed = append(reply.Failed, found.failed...)
	reply.Skipped = found.skipped
	if len(old) == 0 || len(items) == 0 { // A directory without files may be an unmounted disk.
		return reply, nil
	}
	current := map[string]bool{}
	for _, item := range items {
		current[item.Name] = true
	}
	isObsolete := func(f sharedFile) bool {
		return current[f.path] || found.excludes(f.path) || (isDeleted(f.path) && !s.isUnplugged(ctx, mounts, f))
	}
	if err := s.withdrawFormer(ctx, s.unneeded(s.itemsOf(old.files(), isObsolete))); err != nil {
		s.cfg.Log.Warn("could not withdraw the former versions of published files; will retry", "error", err)
	}
	return reply, nil
}

// joinWait is how long after its start a daemon's requests wait for its join, which is usually
// quick. Other hosts then find their objects at once.
const joinWait = 5 * time.Second

// hasJoined reports whether the node has joined, or does so within joinWait.
func (s *Service) hasJoined(ctx context.Context) bool {
	ctx, cancel := context.WithDeadline(ctx, s.opened.Add(joinWait))
	defer cancel()
	return s.node.WaitReady(ctx) == nil || s.node.State() >= tapestry.StateActive
}

// publishLater leaves objects to the watcher, which begins after the join, also after a restart.
func (s *Service) publishLater(ctx context.Context, guids []tapestry.GUID) error {
	guids = s.notServed(guids)
	if err := s.store.mark(ctx, guids, inTransition); err != nil {
		return err
	}
	s.watch.set(guids, inTransition)
	return nil
}

// publishItems publishes files that have been hashed. known lists their earlier versions,
// and dirs the directories that are published as a whole.
func (s *Service) publishItems(ctx context.Context, items []content.Item, known listing, dirs ...string) (control.PublishReply, error) {
	if s.node.Status().Draining { // fail early: a failed publish would drop the records of already published files
		return control.PublishReply{}, fmt.Errorf("publish: %w", tapestry.ErrDraining)
	}
	hasJoined := s.hasJoined(ctx)
	if err := s.lockFiles(ctx); err != nil {
		return control.PublishReply{}, err
	}
	defer s.unlockFiles()
	for _, dir := range dirs { // under the lock, because pruneRoots would find them empty
		if err := s.store.roots.Put(ctx, dirKey(dir), nil); err != nil {
			return control.PublishReply{}, err
		}
	}
	changed := s.unrecorded(items)
	if err := s.store.write(ctx, changed); err != nil {
		return control.PublishReply{}, err
	}
	guids := distinctGUIDs(items)
	if !hasJoined {
		if err := s.publishLater(ctx, guids); err != nil {
			return control.PublishReply{}, err
		}
	}
	s.index.Put(changed...)
	s.watch.advance(1)
	retired := s.retire(ctx, known, items)
	if !hasJoined {
		for _, g := range guids { // The node may have joined meanwhile.
			s.suspect(g)
		}
		reply := publishReply(items, nil)
		reply.Pending = true
		return reply, retired
	}
	s.watch.set(s.watch.marked(guids), inTransition)
	report, err := s.node.PublishObjects(ctx, content.App, slices.Values(guids), control.ReportProgress(ctx, "publishing", len(guids), nil))
	failed := map[tapestry.GUID]string{}
	if err != nil {
		// Suspended objects stay in the index, and the next sweep retries them.
		for _, g := range s.notServed(s.watch.marked(guids)) {
			failed[g] = err.Error()
		}
		rest := slices.DeleteFunc(guids, func(g tapestry.GUID) bool { return failed[g] != "" })
		maps.Copy(failed, s.rollBack(rest, err))
	} else if err := errors.Join(retired, s.resumed(ctx, guids)); err != nil {
		s.cfg.Log.Warn("could not update the records of changed files", "error", err)
	}
	for _, f := range report.Failed {
		failed[f.GUID] = f.Reason
	}
	if err != nil && report.Placed == 0 && len(items) > 0 {
		return control.PublishReply{}, err
	}
	return publishReply(items, failed), nil
}

// rollBack removes the objects that err left unpublished from the file index, and returns err as
// the reason for each. Their records stay until restoreIndex runs at the next start: while the node
// leaves or drains, previously published files also look unpublished, and they must come back.
func (s *Service) rollBack(guids []tapestry.GUID, err error) map[tapestry.GUID]string {
	failed := map[tapestry.GUID]string{}
	for _, g := range s.notServed(guids) {
		s.unindex(g)
		failed[g] = err.Error()
	}
	return failed
}

// notServed returns the guids that the node does not publish. After a failed publish an object can
// still be published, because some roots stored the pointer or because it was published before.
func (s *Service) notServed(guids []tapestry.GUID) []tapestry.GUID {
	served := s.served()
	return slices.DeleteFunc(slices.Clone(guids), func(g tapestry.GUID) bool { return served[g] })
}

func (s *Service) served() map[tapestry.GUID]bool {
	served := map[tapestry.GUID]bool{}
	for g := range s.node.PublishedIn(content.App) {
		served[g] = true
	}
	return served
}

// publishReply splits items into the published and the failed ones.
func publishReply(items []content.Item, failed map[tapestry.GUID]string) control.PublishReply {
	reply := control.PublishReply{Placed: make([]control.Object, 0, len(items)), Failed: []control.Failure{}}
	for _, item := range items {
		if reason, bad := failed[item.GUID]; bad {
			reply.Failed = append(reply.Failed, control.Failure{GUID: item.GUID, Path: item.Name, Reason: reason})
		} else {
			reply.Placed = append(reply.Placed, objectOf(item))
		}
	}
	return reply
}

func objectOf(item content.Item) control.Object {
	return control.Object{GUID: item.GUID, Path: item.Name, Size: item.Size}
}

// displaced returns the files of known that are not among items: earlier versions, and files that
// were deleted or have become unreadable.
func displaced(known listing, items []content.Item) (old listing) {
	current := make(map[string]tapestry.GUID, len(items))
	for _, item := range items {
		current[item.Name] = item.GUID
	}
	for _, item := range known {
		if current[item.Name] != item.GUID {
			old = append(old, item)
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
func (s *Service) retire(ctx context.Context, known listing, items []content.Item) error {
	var former []control.Object
	for _, item := range items {
		for _, old := range known.named(item.Name) {
			if old.GUID != item.GUID {
				former = append(former, objectOf(old))
			}
		}
	}
	guids, names := byObject(former)
	var old, others []content.Item
	var dropped []tapestry.GUID
	for _, g := range guids {
		gone, stay := s.index.Split(g, names[g])
		old = append(old, gone...)
		others = append(others, stay...)
		switch {
		case len(gone) == 0:
		case len(stay) > 0:
			s.index.Keep(g, stay)
		case s.watch.stateOf(g) == suspended, s.watch.stateOf(g) == unannounced:
			s.unindex(g)
			dropped = append(dropped, g)
		default:
			s.index.Keep(g, []content.Item{content.Restored(replacedFS{}, gone[0], time.Time{})})
		}
	}
	if len(old) == 0 {
		return nil
	}
	s.watch.set(dropped, notSuspended)
	return errors.Join(s.store.replace(ctx, old, others), s.store.unmark(ctx, dropped))
}
