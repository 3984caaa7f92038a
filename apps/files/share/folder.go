package share

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"path/filepath"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
)

const (
	// maxAnnounced is the number of files up to which a folder's files are also published as objects
	// of their own (docs/design/transfers.md#shared-folders). The files of a larger folder are
	// found through its manifest.
	maxAnnounced = 10_000
	// fileBatch is the number of files that are recorded at a time, which bounds memory.
	fileBatch = 4000
)

// errSuperseded means that another request has changed a share since a draft was begun.
var errSuperseded = errors.New("the share has changed")

// Share implements control.API. Nothing is published until all files have been read.
func (s *Service) Share(ctx context.Context, q control.ShareRequest) (control.ShareReply, error) {
	for {
		reply, err := s.share(ctx, q, maxAnnounced)
		if err != errSuperseded {
			return reply, err
		}
	}
}

// Shares implements control.API.
func (s *Service) Shares(context.Context, control.SharesRequest) (control.SharesReply, error) {
	reply := control.SharesReply{Shares: []control.SharedDir{}}
	for _, sh := range s.shares.all() {
		reply.Shares = append(reply.Shares, control.SharedDir{
			Dir: sh.Dir, Resolved: sh.Resolved, GUID: sh.Current.GUID, Exclude: sh.Exclude, Omitted: sh.Omitted, Followed: sh.Followed,
		})
	}
	return reply, nil
}

func (s *Service) share(ctx context.Context, q control.ShareRequest, maxAnnounced int) (control.ShareReply, error) {
	q.Dir = filepath.Clean(q.Dir)
	former := s.shares.at(s.store.manifestPath(q.Dir))
	d, err := s.listFolder(ctx, q, former)
	if errors.As(err, new(*control.SensitiveError)) {
		return control.ShareReply{}, err
	} else if err != nil {
		return control.ShareReply{}, control.Errorf(control.BadRequest, "%v", err)
	}
	err = s.hashFiles(ctx, osFS{}, d)
	if err == nil {
		err = d.encode(ctx, q)
	}
	reply := d.reply()
	d.Manifest = nil // The entries of a large folder take much memory.
	if err == nil {
		err = s.replaceShare(ctx, former, d, maxAnnounced)
	}
	if err != nil {
		s.shares.unpublished.Store(new(d.items))
		return control.ShareReply{}, err
	}
	reply.Unannounced = reply.Files > maxAnnounced
	reply.Pending = s.node.State() < tapestry.StateActive
	reply.StillServed = s.stillServed(d)
	return reply, nil
}

// replaceShare publishes a draft in place of former, which may be nil. Content that both have is
// served throughout. After a failure or a crash, one of the two is shared, with the new options.
func (s *Service) replaceShare(ctx context.Context, former *sharedFolder, d *draft, maxAnnounced int) error {
	if err := s.shares.changing.LockContext(ctx); err != nil {
		return err
	}
	defer s.shares.changing.Unlock()
	path := s.store.manifestPath(d.record.Dir)
	switch current := s.shares.at(path); {
	case current != nil && current != former: // After an unpublish, only d still has the options.
		return errSuperseded
	case s.node.Status().Draining:
		return fmt.Errorf("publish: %w", tapestry.ErrDraining)
	case current == nil:
		former = &sharedFolder{manifest: path}
	}
	d.record.succeed(former.shareRecord)
	s.shares.replacing.Store(new(d.record))
	defer s.shares.replacing.Store(nil)
	pending := d.record
	pending.Current = former.Current
	pending.Other = d.record.Current
	pending.Pending = true
	if err := s.store.writeShare(ctx, pending); err != nil {
		return err
	}
	s.shares.put(&sharedFolder{shareRecord: pending, manifest: former.manifest, files: former.files, lost: former.lost})

	old := s.outdatedBy(d)
	defer s.reconcileFiles(ctx, old)
	replaced := s.itemsOf(old, func(f sharedFile) bool { return len(d.items.named(f.path)) > 0 })
	if err := s.addFiles(ctx, d.items, replaced, maxAnnounced); err != nil {
		return err
	}
	next := &sharedFolder{shareRecord: d.record, manifest: path, files: d.items.files()}
	d.items = nil // The index has them now.
	// Files that were published by themselves stay.
	wasShared := func(f sharedFile) bool { return former.Pending || former.lists(f) }
	for batch := range batchesByObject(old) {
		if err := s.withdrawFormer(ctx, s.unneeded(s.itemsOf(batch, wasShared), former)); err != nil {
			return err
		}
	}
	if err := s.replaceManifest(ctx, next, d.manifest); err != nil {
		return fmt.Errorf("%w; the files are already served: share the folder again, or unpublish it", err)
	}
	return s.store.writeShare(ctx, d.record)
}

// outdatedBy returns the files of the index that are in the directory of d, but not in d.
func (s *Service) outdatedBy(d *draft) []sharedFile {
	if s.watch.advance(0) != d.generation {
		d.outdated = s.indexedIn(d.record.Dir).files()
	}
	return slices.DeleteFunc(d.outdated, d.items.has)
}

// itemsOf returns those of files that are in the index and satisfy keep.
func (s *Service) itemsOf(files []sharedFile, keep func(sharedFile) bool) (items listing) {
	for _, f := range files {
		if item, ok := s.index.Lookup(f.guid, f.path); ok && keep(f) {
			items = append(items, item)
		}
	}
	return items
}

// reconcileFiles calls reconcile for the objects of files, which it reorders.
func (s *Service) reconcileFiles(ctx context.Context, files []sharedFile) {
	for batch := range batchesByObject(files) {
		guids := make([]tapestry.GUID, len(batch))
		for i, f := range batch {
			guids[i] = f.guid
		}
		s.reconcile(ctx, slices.Compact(guids))
	}
}

// batchesByObject sorts files by object, and yields about fileBatch at a time. It splits no object.
func batchesByObject(files []sharedFile) iter.Seq[[]sharedFile] {
	slices.SortFunc(files, func(a, b sharedFile) int { return bytes.Compare(a.guid[:], b.guid[:]) })
	return func(yield func([]sharedFile) bool) {
		for rest := files; len(rest) > 0; {
			n := min(len(rest), fileBatch)
			for n < len(rest) && rest[n].guid == rest[n-1].guid {
				n++
			}
			if !yield(rest[:n]) {
				return
			}
			rest = rest[n:]
		}
	}
}

// succeed keeps the hints of the former record that are still of use.
func (r *shareRecord) succeed(former shareRecord) {
	if r.Current.GUID != former.Current.GUID {
		r.Other = former.Current
		return
	}
	if former.Other.GUID != r.Current.GUID {
		r.Other = former.Other
	}
	if r.Current.Hints.Modes == nil {
		r.Current.Hints = former.Current.Hints
	}
}

// addFiles adds the files of a folder to the file index. known lists their earlier versions.
func (s *Service) addFiles(ctx context.Context, items, known listing, maxAnnounced int) error {
	if len(items) <= maxAnnounced {
		return s.publishAll(ctx, items, known)
	}
	for batch := range slices.Chunk(items, fileBatch) {
		if err := s.addUnannounced(ctx, batch, known); err != nil {
			return err
		}
	}
	return nil
}

// publishAll is like publishItems, but any failure is an error.
func (s *Service) publishAll(ctx context.Context, items, known listing) error {
	if len(items) == 0 {
		return nil
	}
	reply, err := s.publishItems(ctx, items, known)
	if err == nil && len(reply.Failed) > 0 {
		first := reply.Failed[0]
		return fmt.Errorf("the folder is not shared, because some of its files could not be published; the first is %s: %s", first.Path, first.Reason)
	}
	return err
}

// addUnannounced is like publishItems, but does not publish new objects.
func (s *Service) addUnannounced(ctx context.Context, items []content.Item, known listing) error {
	if err := s.lockFiles(ctx); err != nil {
		return err
	}
	defer s.unlockFiles()
	changed := s.unrecorded(items)
	if len(changed) == 0 {
		return s.retire(ctx, known, items)
	}
	added := slices.DeleteFunc(distinctGUIDs(changed), s.index.Has)
	if err := s.store.mark(ctx, added, unannounced); err != nil {
		return err
	}
	if err := s.store.write(ctx, changed); err != nil {
		return err
	}
	s.watch.set(added, unannounced)
	s.index.Put(changed...)
	s.watch.advance(1)
	return s.retire(ctx, known, items)
}

// unrecorded returns the items that the index, and therefore the store, does not have as they are.
func (s *Service) unrecorded(items []content.Item) (changed []content.Item) {
	for _, item := range items {
		indexed, ok := s.index.Lookup(item.GUID, item.Name)
		isSameFile := ok && item.Inode() != content.Inode{} && indexed.Inode() == item.Inode() && indexed.Changed().Equal(item.Changed())
		if !isSameFile || indexed.Unmounted != item.Unmounted {
			changed = append(changed, item)
		}
	}
	return changed
}

// unneeded returns those of items that no share lists, apart from those that are leaving.
func (s *Service) unneeded(items []content.Item, leaving ...*sharedFolder) (objects []control.Object) {
	for _, item := range items {
		if s.shares.count(sharedFile{item.GUID, item.Name}, leaving...) == 0 {
			objects = append(objects, objectOf(item))
		}
	}
	return objects
}

// withdrawFormer withdraws files of a folder's former version. Any failure is an error.
func (s *Service) withdrawFormer(ctx context.Context, files []control.Object) error {
	if len(files) == 0 {
		return nil
	}
	reply, err := s.withdraw(ctx, control.UnpublishRequest{Files: files})
	if err == nil && len(reply.Failed) > 0 {
		err = errors.New(reply.Failed[0].Reason)
	}
	if err != nil {
		return fmt.Errorf("withdrawing the former version: %w", err)
	}
	return nil
}

// replaceManifest stores and publishes the manifest of next, and withdraws the former one.
func (s *Service) replaceManifest(ctx context.Context, next *sharedFolder, manifest []byte) error {
	if err := s.reserveManifest(ctx, next, len(manifest)); err != nil {
		return err
	}
	if err := s.store.writeManifest(next.Dir, manifest); err != nil {
		return err
	}
	s.shares.put(next)
	item, err := content.Hash(osFS{}, next.manifest)
	if err != nil {
		return err
	}
	if err := s.publishAll(ctx, listing{item}, nil); err != nil {
		return err
	}
	old := listing(s.index.At(item.Name)).without(listing{item})
	return s.withdrawFormer(ctx, s.unneeded(old))
}

// reserveManifest records a manifest that is about to be stored, as a suspended object. From the
// moment that it is stored, the watcher can then publish it, even after a crash.
func (s *Service) reserveManifest(ctx context.Context, sh *sharedFolder, size int) error {
	if err := s.lockFiles(ctx); err != nil {
		return err
	}
	defer s.unlockFiles()
	g := sh.Current.GUID
	if _, ok := s.index.Lookup(g, sh.manifest); ok {
		return nil
	}
	item := content.Restored(osFS{}, content.Item{GUID: g, Name: sh.manifest, Size: int64(size)}, time.Time{})
	if err := s.store.write(ctx, listing{item}); err != nil {
		return err
	}
	if !s.index.Has(g) {
		if err := s.store.mark(ctx, []tapestry.GUID{g}, suspended); err != nil {
			return err
		}
		s.watch.set([]tapestry.GUID{g}, suspended)
	}
	s.index.Put(item)
	return nil
}

// stillServed returns the entries that d skips, but that another share or publish request serves.
func (s *Service) stillServed(d *draft) (paths []string) {
	for _, sh := range s.shares.all() {
		if sh.Resolved != d.record.Resolved {
			continue
		}
		for _, e := range d.Skipped {
			name := folder.PathIn(sh.Dir, e.Path)
			if len(s.indexedIn(name)) > 0 {
				paths = append(paths, name)
			}
		}
	}
	return paths
}
