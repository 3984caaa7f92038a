package folder

import (
	"errors"
	"io/fs"
	"iter"
	"path"
	"slices"
	"strings"
)

// A blob is the content of one or more missing files.
type blob struct {
	entries []*Entry
	source  *occupant // a local file with this content, or nil
	moved   bool      // source is to be deleted, so the blob is staged as a hard link to it
	staged  bool      // it is complete in the staging directory
	ended   bool      // it has been committed, or has failed

	allocated int64 // the bytes that an earlier run has staged
}

// A plan is the difference between a directory and a manifest.
type plan struct {
	blobs     []*blob // in canonical order
	bySum     map[[32]byte]*blob
	others    []*Entry             // missing empty files, directories and links
	replace   map[string]*occupant // what gives way to an entry
	deletions []*occupant          // each directory after its content
	chmods    []modeChange
	debris    []string             // temporary files of a killed process
	namesakes map[string]*occupant // the unlisted files of earlier versions, by their last element
	older     []Entry              // the entries of earlier versions that must stay on record
	found     []*Entry             // the entries that the user has put in place, or may have
	conflicts ConflictError
	occupied  bool // the directory holds a part of this version or of an earlier one
	mixed     bool // it may also hold other downloaded folders
	private   bool // not everybody may read some missing file
}

// A comparison makes the plan of a Target. It only reads.
type comparison struct {
	*Target
	history history
	present []*Entry    // the files that are correct
	spare   []*occupant // other files that belong to the folder or are in its way
	foreign []*occupant // what belongs to no version
}

// children groups entries below the directory p, in canonical order, by their next element.
func children(p string, entries []*Entry) iter.Seq2[string, []*Entry] {
	return func(yield func(string, []*Entry) bool) {
		for rest := entries; len(rest) > 0 && rest[0].Path != p; {
			name, _, isDir := strings.Cut(strings.TrimPrefix(rest[0].Path[len(p):], "/"), "/")
			n := 1
			if isDir {
				dir := path.Join(p, name)
				for n < len(rest) && below(rest[n].Path, dir) {
					n++
				}
			}
			if !yield(name, rest[:n]) {
				return
			}
			rest = rest[n:]
		}
	}
}

// compareDir compares the existing directory p with the entries below it. private means that not
// everybody may enter it.
func (c *comparison) compareDir(p string, entries []*Entry, private bool) error {
	names, err := c.list(p)
	if err != nil {
		return err
	}
	unlisted := make(map[string]bool, len(names))
	for _, name := range names {
		unlisted[name] = true
	}
	for name := range children(p, entries) {
		delete(unlisted, name)
	}
	similar := make(map[string]string)
	for name := range unlisted {
		similar[fold(name)] = name
	}
	for name, group := range children(p, entries) {
		child := path.Join(p, name)
		if _, exists := slices.BinarySearch(names, name); !exists {
			other, ok := similar[fold(name)]
			if !ok || !c.isAlias(child, path.Join(p, other)) {
				c.missing(group, private)
				continue
			}
			delete(unlisted, other)
		}
		err := c.compareListed(child, group, private)
		if err != nil {
			c.found = append(c.found, group...)
		}
		if err := c.skip(child, err); err != nil {
			return err
		}
	}
	for _, name := range names {
		if child := path.Join(p, name); unlisted[name] {
			if err := c.skip(child, c.compareUnlisted(child)); err != nil {
				return err
			}
		}
	}
	return c.canceled()
}

// isAlias reports whether the file system merely spells p as other. If an earlier version has that
// spelling, an update deletes it and adds p.
func (c *comparison) isAlias(p, other string) bool {
	if former, wasDir := c.history.at(other); c.options.Update && (wasDir || len(former) > 0) {
		return false
	}
	_, err := c.examine(p)
	return err == nil
}

// compareListed compares the existing path p with the entries at or below it.
func (c *comparison) compareListed(p string, entries []*Entry, private bool) error {
	c.occupied = true
	o, err := c.examine(p)
	if err != nil {
		return err
	}
	want := *entries[0]
	if want.Path != p {
		want = Entry{Path: p, Kind: Dir}
	}
	switch {
	case o.mode.IsDir() && want.Kind == Dir:
		if _, wasDir := c.history.at(p); !wasDir && entries[0].Path == p {
			c.found = append(c.found, entries[0])
		}
		c.planMode(o, &want)
		return c.compareDir(p, entries, private || o.mode&dirAccess != dirAccess)
	case o.mode.IsDir():
		c.missing(entries, private)
		return c.clearDir(o)
	}
	former, _ := c.history.at(p)
	if o.mayEqual(want) || slices.ContainsFunc(former, o.mayEqual) {
		if err := c.read(o); err != nil && !(c.options.Force && errors.Is(err, fs.ErrPermission)) {
			return err
		}
	}
	unedited := slices.ContainsFunc(former, o.equals)
	if o.equals(want) && !unedited {
		c.found = append(c.found, entries[0])
	}
	switch {
	case o.equals(want) && want.Kind == Link:
		return nil
	case o.equals(want) && o.linked && c.fixedMode(o, &want) != o.mode:
		c.replace[p] = o // The mode is shared with the file's other names.
	case o.equals(want):
		c.planMode(o, &want)
		c.present = append(c.present, entries[0])
		return nil
	case unedited && c.options.Update:
		c.replace[p] = o
	default:
		c.inTheWay(o, len(former) > 0 && !unedited)
	}
	c.older = append(c.older, former...)
	c.spare = append(c.spare, o)
	c.missing(entries, private || o.mode&fileAccess != fileAccess)
	return nil
}

// clearDir plans the removal of a directory that is in the place of a file or link.
func (c *comparison) clearDir(o *occupant) error {
	names, err := c.list(o.path)
	if err != nil {
		return err
	}
	_, wasDir := c.history.at(o.path)
	if wasDir && c.options.Update {
		if deleted, err := c.compareFormerDir(o); err != nil || deleted {
			return err
		}
	}
	if len(names) > 0 {
		c.conflicts.add(o.path, false)
		c.conflicts.NonEmpty = append(c.conflicts.NonEmpty, o.path)
		return nil
	}
	if wasDir {
		c.older = append(c.older, Entry{Path: o.path, Kind: Dir})
	}
	c.inTheWay(o, false)
	return nil
}

func (c *comparison) inTheWay(o *occupant, edited bool) {
	if !c.options.Force {
		c.conflicts.add(o.path, edited)
		return
	}
	o.forced = true
	c.replace[o.path] = o
}

// compareUnlisted plans what happens to a path that the manifest lacks.
func (c *comparison) compareUnlisted(p string) error {
	o, err := c.examine(p)
	if errors.Is(err, fs.ErrNotExist) { // another program's temporary file
		return nil
	}
	if err != nil {
		return err
	}
	switch former, wasDir := c.history.at(p); {
	case p == staging && o.mode.IsDir():
	case p == staging:
		c.inTheWay(o, false)
	case isSiblingName(path.Base(p)) && !o.mode.IsDir():
		c.debris = append(c.debris, p)
	case o.mode.IsDir() && wasDir:
		_, err = c.compareFormerDir(o)
	case !o.mode.IsDir() && len(former) > 0:
		err = c.compareFormerFile(o, former)
	default:
		c.report.Leftovers = append(c.report.Leftovers, p)
		c.foreign = append(c.foreign, o)
	}
	return err
}

// compareFormerDir plans to delete a directory of an earlier version, if nothing stays in it.
func (c *comparison) compareFormerDir(o *occupant) (deleted bool, err error) {
	c.occupied = true
	c.older = append(c.older, Entry{Path: o.path, Kind: Dir})
	staying := func() int { return len(c.report.Leftovers) + len(c.report.Failed) + len(c.conflicts.Paths) }
	before := staying()
	leftovers := c.report.Leftovers
	if err := c.compareDir(o.path, nil, false); err != nil {
		return false, err
	}
	if !c.options.Update {
		c.report.Leftovers = append(leftovers, o.path)
		return false, nil
	}
	if staying() > before {
		return false, nil
	}
	c.deletions = append(c.deletions, o)
	return true, nil
}

// compareFormerFile plans to delete a file or link of an earlier version, if it is unchanged.
func (c *comparison) compareFormerFile(o *occupant, former []Entry) error {
	c.occupied = true
	c.older = append(c.older, former...)
	c.spare = append(c.spare, o)
	c.namesakes[path.Base(o.path)] = o
	if !c.options.Update {
		c.report.Leftovers = append(c.report.Leftovers, o.path)
		c.report.Outdated = true
		return nil
	}
	if slices.ContainsFunc(former, o.mayEqual) {
		if err := c.read(o); err != nil {
			return err
		}
	}
	switch {
	case slices.ContainsFunc(former, o.equals):
		c.deletions = append(c.deletions, o)
	case c.options.Force: // From now on, it is the user's.
		c.older = c.older[:len(c.older)-len(former)]
		c.report.Leftovers = append(c.report.Leftovers, o.path)
	default:
		c.conflicts.add(o.path, true)
	}
	return nil
}

// missing plans to create entries. private means that local modes restrict who may read them.
func (c *comparison) missing(entries []*Entry, private bool) {
	for _, e := range entries {
		if !e.hasData() {
			c.others = append(c.others, e)
			continue
		}
		b := c.bySum[e.SHA256]
		if b == nil {
			b = new(blob)
			c.bySum[e.SHA256] = b
			c.blobs = append(c.blobs, b)
		}
		b.entries = append(b.entries, e)
		c.private = c.private || private || c.privateAtSource(e)
	}
}

// changes lists the steps of the plan by path.
func (p *plan) changes() []Change {
	actions := make(map[string]Action)
	for _, o := range p.deletions {
		actions[o.path] = Delete
	}
	added := slices.Clone(p.others)
	for _, b := range p.blobs {
		added = append(added, b.entries...)
	}
	for _, e := range added {
		if actions[e.Path] == Delete {
			actions[e.Path] = Replace
		} else {
			actions[e.Path] = Add
		}
	}
	for name := range p.replace {
		actions[name] = Replace
	}
	for _, m := range p.chmods {
		actions[path.Clean(m.path)] = Chmod
	}
	for _, name := range p.conflicts.Paths {
		actions[name] = Conflict
	}
	changes := make([]Change, 0, len(actions))
	for name, action := range actions {
		changes = append(changes, Change{action, name})
	}
	slices.SortFunc(changes, func(a, b Change) int { return comparePaths(a.Path, b.Path) })
	return changes
}
