package folder

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"sync"
	"syscall"
)

// syncers is the number of files that are synced at once, so that they share a journal commit.
const syncers = 32

// switchVersion replaces the old version with the staged one. It needs no journal: the record lists
// both versions meanwhile, so the next run plans the remaining steps like any other update.
func (t *Target) switchVersion() error {
	if err := t.checkWritable(t.tryWrite); err != nil {
		return err
	}
	if t.failed {
		return fmt.Errorf("nothing was updated, because %w", t.failure())
	}
	if err := t.syncStaged(); err != nil {
		return err
	}
	if err := t.recheck(); err != nil {
		return err
	}
	t.canceled = func() error { return nil } // It is better to finish than to leave a mixture.
	s := t.newSchedule()
	t.recordDetours(s.swaps)
	if err := t.begin(); err != nil {
		return err
	}
	if err := t.carryOut(s); err != nil {
		return err
	}
	t.forgetDetours(s.swaps)
	// The record must not forget an old file that a power failure can bring back.
	parents := make(map[string]bool)
	for _, o := range t.outgoing() {
		parents[path.Dir(o.path)] = true
	}
	t.sync(slices.Collect(maps.Keys(parents))) // Some are gone, and not all systems sync directories.
	return nil
}

// syncStaged flushes the files that this update has written.
func (t *Target) syncStaged() error {
	var staged []string
	for s := range t.steps() {
		if s.blob != nil && !s.blob.moved {
			staged = append(staged, t.stagedName(s.blob, s.index))
		}
	}
	return t.sync(staged)
}

// checkWritable fails the changes in the directories that try rejects, at which the switch would
// stop halfway.
func (t *Target) checkWritable(try func(dir string) error) error {
	results := make(map[string]error)
	check := func(p string) error {
		parent, _ := split(t.respelledTop(p)) // See awaitAbsence.
		if _, ok := results[parent]; !ok {
			results[parent] = try(parent)
		}
		return t.skip(p, results[parent])
	}
	for s := range t.steps() {
		if err := check(s.Path); err != nil {
			return err
		}
	}
	for _, o := range t.deletions {
		if err := check(o.path); err != nil {
			return err
		}
	}
	return nil
}

// tryWrite creates and removes a file in the directory p, or in its deepest existing ancestor.
func (t *Target) tryWrite(p string) error {
	dir, err := t.cursor.enter(p, nil)
	if err != nil {
		parent, _ := split(p)
		return t.tryWrite(parent)
	}
	t.unlock(p)
	name := new(Entry).siblingName()
	f, err := createNew(dir, name, 0o600)
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) { // Deletions need no room.
		return nil
	}
	if err != nil {
		return fmt.Errorf("cannot write to its directory: %w", cmp.Or(errors.Unwrap(err), err))
	}
	return errors.Join(f.Close(), dir.Remove(name))
}

// mayWrite predicts the result of tryWrite without changing anything.
func (t *Target) mayWrite(p string) error {
	if _, err := t.cursor.enter(p, nil); err != nil {
		parent, _ := split(p)
		return t.mayWrite(parent)
	}
	err := checkWriteAccess(t.osPath(p))
	if err == nil || (errors.Is(err, fs.ErrPermission) && t.readOnly.byPath[p] == locked) {
		return nil
	}
	return fmt.Errorf("cannot write to its directory: %w", err)
}

// recheck returns a [*ConflictError] for what the user has written during the download. It reads
// the outgoing files again, because an edit can preserve size and time.
func (t *Target) recheck() error {
	t.cursor.truncate(0)
	conflicts := new(ConflictError)
	for _, o := range t.outgoing() {
		if o.forced || o.mode.IsDir() {
			continue
		}
		now, err := t.examine(o.path)
		if b := t.bySum[o.sum]; errors.Is(err, fs.ErrNotExist) && (b == nil || !b.moved) {
			continue
		}
		if err != nil || t.read(now) != nil || now.sum != o.sum || now.target != o.target {
			conflicts.add(o.path, true)
			continue
		}
		o.modTime = now.modTime
	}
	conflicts.Paths = append(conflicts.Paths, t.appeared()...)
	return cmp.Or(t.canceled(), conflicts.orNil())
}

// appeared returns the paths to be added that exist by now. It does not look up another spelling of
// what is to be deleted, which a FUSE file system would remember beyond the deletion.
func (t *Target) appeared() (paths []string) {
	emptied := make(map[string]bool)
	for _, o := range t.deletions {
		if o.mode.IsDir() {
			emptied[o.path] = true
		}
	}
	for s := range t.steps() {
		if t.replace[s.Path] != nil || emptied[s.Path] || enclosing(t.respelled, s.Path) != "" {
			continue
		}
		if _, err := t.lstat(s.Path); err == nil {
			paths = append(paths, s.Path)
		}
	}
	return paths
}

func (t *Target) deleteAll(occupants []*occupant) error {
	for _, o := range occupants {
		if err := t.skip(o.path, t.delete(o)); err != nil {
			return err
		}
	}
	return nil
}

// delete removes o, if it is still expendable.
func (t *Target) delete(o *occupant) error {
	testHookStep()
	if o.mode.IsDir() {
		t.cursor.truncate(0) // It may hold the directory open.
	}
	dir, name, err := t.cursor.parent(o.path, nil)
	var info fs.FileInfo
	if err == nil {
		info, err = dir.Lstat(name)
	}
	if err == nil && !o.expendable(info) {
		return &ConflictError{Paths: []string{o.path}, Edited: []string{o.path}}
	}
	if err == nil {
		err = dir.Remove(name)
	}
	switch {
	case errors.Is(err, fs.ErrExist): // The user has put something into the directory.
		t.report.Leftovers = append(t.report.Leftovers, t.cursor.detour.apply(o.path))
		return nil
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("cannot delete it: %w", err)
	case !o.mode.IsDir() && t.replace[o.path] == nil:
		t.report.Deleted++
	}
	o.gone = true
	return nil
}

// sync flushes files or directories to stable storage.
func (t *Target) sync(paths []string) error {
	var group sync.WaitGroup
	errs := make([]error, min(syncers, len(paths)))
	for worker := range errs {
		group.Go(func() {
			for i := worker; i < len(paths) && t.canceled() == nil; i += len(errs) {
				errs[worker] = cmp.Or(errs[worker], syncPath(t.root, paths[i]))
			}
		})
	}
	group.Wait()
	return cmp.Or(errs...)
}

func syncPath(root *os.Root, p string) error {
	f, err := root.OpenFile(p, syncFlag, 0)
	if errors.Is(err, fs.ErrPermission) { // Windows cannot sync a read-only file.
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	if err := f.Sync(); !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	return nil
}
