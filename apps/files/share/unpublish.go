package share

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"slices"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
)

// Unpublish withdraws objects and stops serving them. An object stays published if only some of its
// files are removed. With a folder's manifest go its share, and the files in its directory that no
// other share lists.
func (s *Service) Unpublish(ctx context.Context, q control.UnpublishRequest) (control.UnpublishReply, error) {
	if err := s.shares.changing.LockContext(ctx); err != nil {
		return control.UnpublishReply{}, err
	}
	defer s.shares.changing.Unlock()
	named := map[tapestry.GUID]bool{}
	for _, g := range q.GUIDs {
		named[g] = true
	}
	leaving := slices.DeleteFunc(s.shares.all(), func(sh *sharedFolder) bool {
		manifest := cmp.Or(sh.Current.GUID, sh.Other.GUID) // A failed first share has only the latter.
		return !named[manifest] && !slices.ContainsFunc(q.Files, func(o control.Object) bool { return o.Path == sh.manifest })
	})
	if err := s.noteWithdrawn(ctx, leaving); err != nil {
		s.cfg.Log.Warn("could not update the records of overlapping folders", "error", err)
	}
	var items []content.Item
	for _, sh := range leaving {
		items = append(items, s.index.At(sh.manifest)...)
		items = append(items, s.indexedIn(sh.Dir)...)
	}
	items = slices.DeleteFunc(items, func(i content.Item) bool { return named[i.GUID] })
	q.Files = slices.Concat(q.Files, s.unneeded(items, leaving...))
	reply, err := s.withdraw(ctx, q)
	s.watch.failed.Store(true) // A folder may have lost its last file.
	for _, sh := range leaving {
		if _, stays := s.index.Lookup(sh.Current.GUID, sh.manifest); !stays {
			s.shares.remove(sh)
			err = errors.Join(err, s.store.removeShare(context.WithoutCancel(ctx), sh.Dir))
		}
	}
	return reply, err
}

// noteWithdrawn adds the folders that are leaving to the records of those that they overlap.
func (s *Service) noteWithdrawn(ctx context.Context, leaving []*sharedFolder) (err error) {
	for _, sh := range s.shares.all() {
		r := sh.shareRecord
		for _, other := range leaving {
			if (r.FollowLinks || r.overlaps(other.shareRecord)) && !slices.Contains(r.Withdrawn, other.Dir) {
				r.Withdrawn = append(slices.Clip(r.Withdrawn), other.Dir)
			}
		}
		if len(r.Withdrawn) > len(sh.Withdrawn) && !slices.Contains(leaving, sh) {
			s.shares.put(&sharedFolder{shareRecord: r, manifest: sh.manifest, files: sh.files, lost: sh.lost})
			err = errors.Join(err, s.store.writeShare(ctx, r))
		}
	}
	return err
}

// WithdrawnFolders returns the value of control.StatusReply.WithdrawnFolders.
func (s *Service) WithdrawnFolders() (dirs []string) {
	for _, sh := range s.shares.all() {
		dirs = append(dirs, sh.Withdrawn...)
	}
	dirs = slices.DeleteFunc(dirs, func(dir string) bool { return s.shares.at(s.store.manifestPath(dir)) != nil })
	slices.Sort(dirs)
	return slices.Compact(dirs)
}

// withdraw is like Unpublish, but leaves the files of a folder's manifest alone.
func (s *Service) withdraw(ctx context.Context, q control.UnpublishRequest) (control.UnpublishReply, error) {
	reply := control.UnpublishReply{GUIDs: []tapestry.GUID{}, Missing: []tapestry.GUID{}, Failed: []control.Failure{}}
	if err := s.lockFiles(ctx); err != nil {
		return reply, err
	}
	defer s.unlockFiles()
	var served, published []tapestry.GUID
	for _, g := range slices.Concat(q.GUIDs, s.removeFiles(ctx, q.Files, &reply)) {
		switch {
		case !s.index.Has(g):
			reply.Missing = append(reply.Missing, g)
		case s.watch.stateOf(g) == unannounced:
			served = append(served, g)
		default:
			served = append(served, g)
			published = append(published, g)
		}
	}
	// A mark that stayed would publish a suspended object again after a restart.
	if err := s.store.unmark(ctx, s.watch.marked(served)); err != nil {
		return reply, err
	}
	done := slices.DeleteFunc(served, func(g tapestry.GUID) bool { return s.watch.stateOf(g) != unannounced })
	_, err := s.node.UnpublishObjects(ctx, content.App, slices.Values(published), control.ReportProgress(ctx, "withdrawing", len(published), func(g tapestry.GUID, err error) {
		if err == nil || errors.Is(err, tapestry.ErrNotJoined) { // The node has journaled the withdrawal.
			done = append(done, g)
		} else {
			reply.Failed = append(reply.Failed, control.Failure{GUID: g, Path: s.index.Name(g), Reason: err.Error()})
		}
	}))
	if len(reply.Failed) > 0 && !errors.Is(err, tapestry.ErrDatastore) && s.node.State() == tapestry.StateActive {
		done, reply.Failed = s.completeWithdrawals(done, reply.Failed)
	}
	dirs := map[string]bool{}
	for _, f := range q.Files {
		dirs[filepath.Dir(f.Path)] = true
	}
	for some := range slices.Chunk(done, fileBatch) {
		for _, item := range s.drop(some) {
			dirs[filepath.Dir(item.Name)] = true
		}
	}
	if err := s.pruneRoots(ctx, dirs); err != nil {
		s.cfg.Log.Warn("could not delete the records of withdrawn directories", "error", err)
	}
	reply.GUIDs = append(reply.GUIDs, done...)
	if err != nil && len(reply.GUIDs)+len(reply.Kept) == 0 {
		return reply, err
	}
	return reply, nil
}

// pruneRoots deletes the records of the published directories at and above dirs that have no file
// in the index. The caller holds the files lock.
func (s *Service) pruneRoots(ctx context.Context, dirs map[string]bool) error {
	if s.node.State() > tapestry.StateActive { // See rollBack.
		return nil
	}
	for dir := range dirs { // unordered: the records are independent
		for below := ""; dir != below && !s.index.HasBelow(dir); below, dir = dir, filepath.Dir(dir) {
			isRoot, err := s.store.roots.Has(ctx, dirKey(dir))
			if isRoot {
				err = s.store.roots.Delete(ctx, dirKey(dir))
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

// completeWithdrawals moves the objects that the node no longer publishes from failed to done. It
// has journaled those withdrawals, and repeats them by itself.
func (s *Service) completeWithdrawals(done []tapestry.GUID, failed []control.Failure) ([]tapestry.GUID, []control.Failure) {
	served := s.served()
	failed = slices.DeleteFunc(failed, func(f control.Failure) bool {
		if !served[f.GUID] {
			done = append(done, f.GUID)
		}
		return !served[f.GUID]
	})
	return done, failed
}

// removeFiles removes files from the file index if their object has other files. If none of those
// can be served now, it suspends the object. It returns the objects without other files, which the
// caller must withdraw.
func (s *Service) removeFiles(ctx context.Context, files []control.Object, reply *control.UnpublishReply) (whole []tapestry.GUID) {
	var old, others []content.Item
	var unservable []tapestry.GUID
	guids, names := byObject(files)
	left := map[tapestry.GUID][]content.Item{}
	for _, g := range guids {
		gone, stay := s.index.Split(g, names[g])
		if len(stay) == 0 {
			whole = append(whole, g)
			continue
		}
		left[g] = stay
		old = append(old, gone...)
		others = append(others, stay...)
		if served := slices.IndexFunc(stay, func(i content.Item) bool { return i.Check() == nil }); served >= 0 {
			reply.Kept = append(reply.Kept, s.describe(stay[served]))
		} else {
			unservable = append(unservable, g)
		}
	}
	if len(left) == 0 {
		return whole
	}
	announced := slices.DeleteFunc(slices.Clone(unservable), func(g tapestry.GUID) bool { return s.watch.stateOf(g) == unannounced })
	err := s.suspend(ctx, announced, errors.New("only files that cannot be served are left"))
	if err == nil {
		err = s.store.replace(ctx, old, others)
	}
	if err != nil {
		reply.Kept = nil
		for _, item := range old {
			reply.Failed = append(reply.Failed, control.Failure{GUID: item.GUID, Path: item.Name, Reason: err.Error()})
		}
		return whole
	}
	for g, items := range left { // unordered: the objects are independent
		s.index.Keep(g, items)
	}
	s.watch.advance(1) // A check that has seen the removed files must not resume their objects.
	reply.GUIDs = append(reply.GUIDs, unservable...)
	return whole
}

// byObject groups files by object. It returns the GUIDs in order of first appearance, and the set
// of paths for each.
func byObject(files []control.Object) (guids []tapestry.GUID, names map[tapestry.GUID]map[string]bool) {
	names = map[tapestry.GUID]map[string]bool{}
	for _, f := range files {
		if names[f.GUID] == nil {
			guids = append(guids, f.GUID)
			names[f.GUID] = map[string]bool{}
		}
		names[f.GUID][f.Path] = true
	}
	return guids, names
}

// drop removes withdrawn objects from the file index and deletes their records. If the deletion
// fails, restoreIndex retries it at the next start. It returns their files.
func (s *Service) drop(guids []tapestry.GUID) (items []content.Item) {
	s.watch.set(guids, notSuspended)
	for _, g := range guids {
		items = append(items, s.unindex(g)...)
	}
	s.watch.advance(1)
	ctx, cancel := context.WithTimeout(context.Background(), tapestry.DefaultTimeout)
	defer cancel()
	if err := s.store.remove(ctx, items); err != nil && !errors.Is(err, context.Canceled) {
		s.cfg.Log.Warn("could not delete the records of withdrawn files", "error", err)
	}
	return items
}

// unindex stops serving g, also from a recent download, and returns its files.
func (s *Service) unindex(g tapestry.GUID) []content.Item {
	s.downloads.crowd.Withdraw(g)
	return s.index.Drop(g)
}
