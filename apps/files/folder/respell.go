package folder

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"time"
)

const (
	// staleLookupTimeout bounds the total wait of an update for the kernel's cached lookups of deleted
	// names to expire. On FUSE file systems, they last a second by default.
	staleLookupTimeout = 5 * time.Second
	staleLookupDelay   = 20 * time.Millisecond
)

var errKeepsSpelling = errors.New("it has another spelling, which the file system cannot change in one step while it holds your files: rename it yourself")

// A respeller makes way for names that differ from outgoing ones only in spelling.
type respeller struct {
	tree      *tree
	selection *selection
	report    *reporter

	lookupWait time.Duration // spent in awaitAbsence
}

// findAliases returns the former spellings that are in the way of the new ones, with the new paths.
func (t *tree) findAliases(respelled map[string]string) map[string]string {
	aliases := make(map[string]string)
	for p, former := range respelled {
		dir, name := split(p)
		clashes := make(map[string]error)
		t.probe(dir, []string{former, name}, clashes)
		if len(clashes) > 0 {
			aliases[join(dir, former)] = p
		}
	}
	return aliases
}

// clearAlias prepares the path p, once the deletions under its former spelling are done.
func (r *respeller) clearAlias(former, p string) error {
	dir, name := split(former)
	names, err := r.tree.list(dir)
	if err != nil {
		return err
	}
	if slices.Contains(names, name) { // It holds something that stays.
		return r.respell(former, p)
	}
	r.awaitAbsence(p)
	return nil
}

// awaitAbsence waits until the cached lookup of p has expired. The kernel treats two spellings as
// two files, so a lookup of one outlasts the deletion of the other. The deletions precede all
// calls, so these share one timeout.
func (r *respeller) awaitAbsence(p string) {
	for ; r.lookupWait < staleLookupTimeout; r.lookupWait += staleLookupDelay {
		if _, err := r.tree.lstat(p); err != nil {
			return
		}
		time.Sleep(staleLookupDelay)
	}
}

// respell renames the directory former to p, and the directories in it to their new spellings. It
// uses no temporary name, under which a crash would leave the user's files.
func (r *respeller) respell(former, p string) error {
	if info, err := r.tree.lstat(former); err != nil || !info.IsDir() || !r.selection.listsDir(p) {
		return err // What is in the way will be a conflict.
	}
	r.tree.cursor.truncate(0)
	if former != p {
		if err := r.renameInPlace(former, p); err != nil {
			return err
		}
	}
	names, err := r.tree.list(p)
	if err != nil {
		return err
	}
	spellings := byFold(names)
	for name := range children(p, r.selection.entriesBelow(p)) {
		other, ok := spellings[fold(name)]
		if !ok {
			r.awaitAbsence(join(p, name))
			continue
		}
		if err := r.respell(join(p, other), join(p, name)); err != nil {
			return err
		}
	}
	return nil
}

// byFold indexes names by their folded spelling.
func byFold(names []string) map[string]string {
	index := make(map[string]string)
	for _, name := range names {
		index[fold(name)] = name
	}
	return index
}

// renameInPlace changes the spelling of a name. Some drivers report success without doing so.
func (r *respeller) renameInPlace(former, p string) error {
	testHookStep()
	parent, name := split(p)
	dir, err := r.tree.cursor.enter(parent, nil)
	if err != nil {
		return err
	}
	if err := renameDir(dir, path.Base(former), name); err != nil {
		return fmt.Errorf("cannot rename %q: %w", former, err)
	}
	names, err := r.tree.list(parent)
	if err == nil && !slices.Contains(names, name) {
		r.report.reject(p, errKeepsSpelling)
	}
	return err
}
