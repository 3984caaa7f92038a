package folder

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"time"
)

const (
	// staleLookupTimeout bounds the wait for the kernel to forget a deleted name. FUSE file systems
	// let it cache a lookup for a second by default.
	staleLookupTimeout = 5 * time.Second
	staleLookupDelay   = 20 * time.Millisecond
)

var errKeepsSpelling = errors.New("it has another spelling, which the file system cannot change in one step while it holds your files: rename it yourself")

// findAliases returns the former spellings that are in the way of the new ones, with the new paths.
func (t *Target) findAliases() map[string]string {
	aliases := make(map[string]string)
	for p, former := range t.respelled {
		dir, name := split(p)
		clashes := make(map[string]error)
		t.probe(dir, []string{former, name}, clashes)
		if len(clashes) > 0 {
			aliases[join(dir, former)] = p
		}
	}
	return aliases
}

// respelledTop returns the new spelling at or above p, or p if there is none.
func (t *Target) respelledTop(p string) string {
	for top := p; top != ""; top, _ = split(top) {
		if t.respelled[top] != "" {
			return top
		}
	}
	return p
}

// clearAlias prepares the path p, once the deletions under its former spelling are done.
func (t *Target) clearAlias(former, p string) error {
	dir, name := split(former)
	names, err := t.list(dir)
	if err != nil {
		return err
	}
	if slices.Contains(names, name) { // It holds something that stays.
		return t.respell(former, p)
	}
	t.awaitAbsence(p)
	return nil
}

// awaitAbsence waits until the kernel has forgotten p. It treats two spellings as two files, so a
// lookup of one outlasts the deletion of the other.
func (t *Target) awaitAbsence(p string) {
	for range staleLookupTimeout / staleLookupDelay {
		if _, err := t.lstat(p); err != nil {
			return
		}
		time.Sleep(staleLookupDelay)
	}
}

// respell renames the directory former to p, and the directories in it to their new spellings. It
// uses no temporary name, under which a crash would leave the user's files.
func (t *Target) respell(former, p string) error {
	if info, err := t.lstat(former); err != nil || !info.IsDir() || !t.listsDir(p) {
		return err // What is in the way will be a conflict.
	}
	t.cursor.truncate(0)
	if former != p {
		if err := t.renameInPlace(former, p); err != nil {
			return err
		}
	}
	names, err := t.list(p)
	if err != nil {
		return err
	}
	spellings := make(map[string]string)
	for name := range children(p, t.entriesBelow(p)) {
		spellings[fold(name)] = name
	}
	for _, name := range names {
		if spelling, ok := spellings[fold(name)]; ok {
			if err := t.respell(join(p, name), join(p, spelling)); err != nil {
				return err
			}
		}
	}
	return nil
}

// renameInPlace changes the spelling of a name. Some drivers report success without doing so.
func (t *Target) renameInPlace(former, p string) error {
	testHookStep()
	parent, name := split(p)
	dir, err := t.cursor.enter(parent, nil)
	if err != nil {
		return err
	}
	if err := renameDir(dir, path.Base(former), name); err != nil {
		return fmt.Errorf("cannot rename %q: %w", former, err)
	}
	names, err := t.list(parent)
	if err == nil && !slices.Contains(names, name) {
		t.reject(p, errKeepsSpelling)
	}
	return err
}

// listsDir reports whether the version has a directory at p.
func (t *Target) listsDir(p string) bool {
	e := t.entryAt(p)
	return len(t.entriesBelow(p)) > 0 || (e != nil && e.Kind == Dir)
}

// entriesBelow returns the entries in the directory p, at any depth.
func (t *Target) entriesBelow(p string) []*Entry {
	start, found := slices.BinarySearchFunc(t.entries, p, func(e *Entry, p string) int { return comparePaths(e.Path, p) })
	if found {
		start++
	}
	end := start
	for end < len(t.entries) && below(t.entries[end].Path, p) {
		end++
	}
	return t.entries[start:end]
}
