package folder

import (
	"errors"
	"io/fs"
	"iter"
	"path"
	"slices"
	"strings"
)

// A comparison makes the plan of a Target. It changes nothing but staging directories.
type comparison struct {
	*Target
	history history
	present []*Entry    // the files that are correct
	spare   []*occupant // other files that belong to the folder or are in its way
	foreign []*occupant // what belongs to no version
	guard   *guard
	exact   bool            // Options.Delete applies to the current directory
	linked  map[inode]bool  // see isTwin
	public  map[string]bool // caches isPublicDir
	deleted map[string]bool // indexes the first of the deletions; see stays

	keepsExcluded bool // an excluded path exists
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

// visitDir calls compare for the existing directory o. Within a protected one, Options.Delete does
// not apply. listed means that the manifest has a directory there too.
func (c *comparison) visitDir(o *occupant, listed bool, compare func() error) error {
	p := o.path
	var kind string
	if c.exact {
		kind = c.guard.protects(c.osPath(p))
	}
	if err := c.findVolume(p, listed); err != nil && kind == "" {
		return err
	}
	if c.exact && !listed && c.volumes.isMountPoint(p) {
		kind = "a mount point"
	}
	if kind != "" {
		c.warn("--delete spares %q, which is %s", p, kind)
		c.exact = false
		defer func() { c.exact = true }()
	}
	c.noteReadOnly(o)
	return compare()
}

func (c *comparison) noteReadOnly(dir *occupant) {
	if c.options.Update {
		c.readOnly.note(dir)
	}
}

// compareDir compares the existing directory p with the entries below it. private means that not
// everybody may enter it.
func (c *comparison) compareDir(p string, entries []*Entry, private bool) error {
	names, err := c.list(p)
	if err != nil {
		return err
	}
	names = c.keepExcluded(p, names)
	unlisted := unlistedNames(names, children(p, entries))
	similar := byFold(unlisted)
	aliases := make(map[string]bool)
	for name, group := range children(p, entries) {
		child := join(p, name)
		if _, exists := slices.BinarySearch(names, name); !exists {
			other, ok := similar[fold(name)]
			if !ok || !c.keepsSpelling(child, join(p, other)) {
				c.missing(child, group, private)
				continue
			}
			aliases[other] = true
		}
		err := c.compareListed(child, group, private)
		if err != nil {
			c.found = append(c.found, group...)
		}
		if err := c.skip(child, err); err != nil {
			return err
		}
	}
	for _, name := range unlisted {
		if child := join(p, name); !aliases[name] {
			if err := c.skip(child, c.compareUnlisted(child)); err != nil {
				return err
			}
		}
	}
	if err := c.compareRespelled(p, entries); err != nil {
		return err
	}
	return c.canceled()
}

// unlistedNames returns the names that listed lacks. Both are sorted.
func unlistedNames(names []string, listed iter.Seq2[string, []*Entry]) (unlisted []string) {
	for name := range listed {
		for ; len(names) > 0 && names[0] <= name; names = names[1:] {
			if names[0] != name {
				unlisted = append(unlisted, names[0])
			}
		}
	}
	return append(unlisted, names...)
}

// keepsSpelling reports whether the file system merely spells p as other, and that stays so. An
// update that may delete other adds p instead.
func (c *comparison) keepsSpelling(p, other string) bool {
	if former, wasDir := c.history.at(other); c.exact || (c.options.Update && (wasDir || len(former) > 0)) {
		c.respelled[p] = path.Base(other)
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
		c.withhold(o)
		return c.visitDir(o, true, func() error { return c.compareDir(p, entries, private || o.mode&dirAccess != dirAccess) })
	case o.mode.IsDir():
		c.missing(p, entries, private)
		return c.visitDir(o, false, func() error { return c.clearDir(o) })
	}
	former, _ := c.history.at(p)
	if o.mayEqual(want) {
		err = c.identify(o, &want)
	} else if slices.ContainsFunc(former, o.mayEqual) {
		err = c.read(o)
	}
	if err != nil && !(c.forces() && errors.Is(err, fs.ErrPermission)) {
		return err
	}
	unedited := slices.ContainsFunc(former, o.equals)
	if o.equals(want) && !unedited {
		c.found = append(c.found, entries[0])
	}
	switch {
	case o.equals(want) && want.Kind == Link:
		return nil
	case o.equals(want) && o.linked && (c.fixedMode(o, &want) != o.mode || c.isTwin(o)):
		c.replace[p] = o // It must not share its mode or later edits with its other names.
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
	c.missing(p, entries, private || o.mode&fileAccess != fileAccess)
	return nil
}

// isTwin reports whether an interrupted switch may have linked o to a file that was compared
// before. A renamed file has both its names until the deletions.
func (c *comparison) isTwin(o *occupant) bool {
	if c.record == nil || !c.record.Switching || o.inode == (inode{}) {
		return false
	}
	seen := c.linked[o.inode]
	c.linked[o.inode] = true
	return seen
}

// forces reports whether the user's files give way to entries.
func (c *comparison) forces() bool { return c.options.Force || c.exact }

// clearDir plans the removal of a directory that is in the place of a file or link.
func (c *comparison) clearDir(o *occupant) error {
	names, err := c.list(o.path)
	if err != nil {
		return err
	}
	_, wasDir := c.history.at(o.path)
	if (wasDir && c.options.Update) || c.exact {
		if deleted, err := c.compareFormerDir(o); err != nil || deleted {
			return err
		}
	}
	if len(names) > 0 || c.volumes.isMountPoint(o.path) {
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
	if !c.forces() {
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
	isStaging := p == c.volumes.of(p).staging
	switch former, wasDir := c.history.at(p); {
	case isStaging && o.mode.IsDir():
	case isStaging:
		c.inTheWay(o, false)
	case o.mode.IsDir() && (wasDir || c.exact):
		return c.visitDir(o, false, func() error { return c.compareUnlistedDir(o) })
	case o.mode.IsDir():
		c.keepForeign(o)
	case isSiblingName(path.Base(p)) && (len(former) == 0 || c.read(o) != nil || !c.isRecorded(o)):
		c.debris = append(c.debris, p)
	case len(former) > 0 || c.exact:
		return c.compareFormerFile(o, former)
	default:
		c.keepForeign(o)
	}
	return nil
}

func (c *comparison) keepForeign(o *occupant) {
	c.report.Leftovers = append(c.report.Leftovers, o.path)
	c.foreign = append(c.foreign, o)
}

// isRecorded reports whether o, which has been read, is from an earlier version.
func (c *comparison) isRecorded(o *occupant) bool {
	former, _ := c.history.at(o.path)
	return slices.ContainsFunc(former, o.equals)
}

func (c *comparison) compareUnlistedDir(o *occupant) error {
	if _, wasDir := c.history.at(o.path); !wasDir && !c.exact {
		c.keepForeign(o)
		return nil
	}
	_, err := c.compareFormerDir(o)
	return err
}

// compareFormerDir plans to delete a directory that the manifest lacks, if nothing stays in it.
func (c *comparison) compareFormerDir(o *occupant) (deleted bool, err error) {
	c.occupied = true
	if _, wasDir := c.history.at(o.path); wasDir {
		c.older = append(c.older, Entry{Path: o.path, Kind: Dir})
	}
	staying := func() int {
		return len(c.report.Leftovers) + len(c.report.Excluded) + len(c.report.Failed) + len(c.conflicts.Paths)
	}
	before := staying()
	leftovers := c.report.Leftovers
	if err := c.compareDir(o.path, nil, false); err != nil {
		return false, err
	}
	if !c.options.Update || c.volumes.isMountPoint(o.path) {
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
// With Options.Delete, any file goes.
func (c *comparison) compareFormerFile(o *occupant, former []Entry) error {
	c.occupied = true
	c.older = append(c.older, former...)
	c.spare = append(c.spare, o)
	if len(former) > 0 || c.isPublic(o) { // A server learns which blocks a basis has.
		c.bases.add(o)
	}
	if c.exact {
		o.forced = true
		c.deletions = append(c.deletions, o)
		return nil
	}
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

// missing plans to create p, with the entries at or below it. private means that local modes
// restrict who may read them.
func (c *comparison) missing(p string, entries []*Entry, private bool) {
	for _, e := range entries {
		c.readOnly.inherit(p, e)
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
