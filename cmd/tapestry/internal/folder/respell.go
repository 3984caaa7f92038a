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

// compareRespelled finds what stays under a former spelling in the directory p, and would be in the
// way of the entries under the new one.
func (c *comparison) compareRespelled(p string, entries []*Entry) error {
	if len(c.respelled) == 0 {
		return nil
	}
	for name, group := range children(p, entries) {
		child := join(p, name)
		former := join(p, c.respelled[child])
		if c.respelled[child] == "" || !c.stays(former) || !c.ignoresCase(former) {
			continue
		}
		if err := c.skip(former, c.compareAlias(former, child, group)); err != nil {
			return err
		}
	}
	return nil
}

// stays reports whether the existing path p is neither to be deleted nor a conflict.
func (c *comparison) stays(p string) bool {
	for _, o := range c.deletions[len(c.deleted):] {
		c.deleted[o.path] = true
	}
	return !c.deleted[p] && !slices.Contains(c.conflicts.Paths, p)
}

// compareAlias compares former, which stays, with the entries at or below its new spelling p.
func (c *comparison) compareAlias(former, p string, entries []*Entry) error {
	o, err := c.examine(former)
	switch {
	case err != nil:
		return err
	case c.excludes(former):
		c.conflicts.add(former, false)
		return nil
	case !o.mode.IsDir() && c.options.Force: // With Delete alone, it stays because it is protected.
		o.forced = true
		c.deletions = append(c.deletions, o)
		c.report.Leftovers = slices.DeleteFunc(c.report.Leftovers, func(kept string) bool { return kept == former })
		return nil
	case !o.mode.IsDir():
		c.conflicts.add(former, false)
		return nil
	case !c.listsDir(p):
		c.conflicts.add(former, false)
		c.conflicts.NonEmpty = append(c.conflicts.NonEmpty, former)
		return nil
	}
	names, err := c.list(former)
	if err != nil {
		return err
	}
	spellings := byFold(names)
	for name, group := range children(p, entries) {
		if other, ok := spellings[fold(name)]; ok && c.stays(join(former, other)) {
			if err := c.compareAlias(join(former, other), join(p, name), group); err != nil {
				return err
			}
		}
	}
	return nil
}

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

// awaitAbsence waits until the cached lookup of p has expired. The kernel treats two spellings as
// two files, so a lookup of one outlasts the deletion of the other. The deletions precede all
// calls, so these share one timeout.
func (t *Target) awaitAbsence(p string) {
	for ; t.lookupWait < staleLookupTimeout; t.lookupWait += staleLookupDelay {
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
	spellings := byFold(names)
	for name := range children(p, t.entriesBelow(p)) {
		other, ok := spellings[fold(name)]
		if !ok {
			t.awaitAbsence(join(p, name))
			continue
		}
		if err := t.respell(join(p, other), join(p, name)); err != nil {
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
