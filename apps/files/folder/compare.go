package folder

import (
	"errors"
	"io/fs"
	"iter"
	"path"
	"slices"
	"strings"
)

// A comparison walks the tree and the selected entries to make a plan. It changes nothing but
// staging directories.
type comparison struct {
	tree      *tree
	selection *selection
	staging   *stagingArea
	readOnly  *readOnlyDirs
	stamps    *stampSet
	perms     *permissions
	report    *reporter
	options   Options
	record    *Record // nil if none can be kept
	history   history
	guard     *guard

	plan    *plan
	modes   *modePlanner
	sources *sourceFinder

	foreign       []*occupant     // what belongs to no version
	exact         bool            // Options.Delete applies to the current directory
	linked        map[inode]bool  // see isTwin
	deleted       map[string]bool // indexes the first of the deletions; see stays
	keepsExcluded bool            // an excluded path exists
}

// run makes the plan for the directory top. excluded and dropped are from recorder.selectHistory.
func (c *comparison) run(top *occupant, excluded history, dropped bool) error {
	c.perms.withhold(top)
	c.noteReadOnly(top)
	if err := c.compareDir("", c.selection.entries, false); err != nil {
		return err
	}
	name := c.tree.root.Name()
	hasForeign := len(c.foreign) > 0
	followsHistory := c.options.Update && !c.exact
	wasMixed := c.record != nil && c.record.Mixed
	c.plan.mixed = hasForeign && (dropped || wasMixed)
	c.plan.conflicts.Mixed = dropped && followsHistory
	mayHoldDownloads := c.plan.occupied || c.plan.mixed
	if dropped && !c.exact && mayHoldDownloads {
		c.report.warn("earlier downloads in %s may belong to another folder, so updates will treat them as your files", name)
	}
	if c.report.failed { // A part of the tree is unknown.
		c.plan.older = slices.Compact(slices.Clone(c.history))
	}
	slices.SortStableFunc(c.report.Leftovers, func(a, b string) int { return strings.Count(a, "/") - strings.Count(b, "/") })
	if followsHistory && c.record.Manifest == nil && c.plan.occupied && hasForeign {
		c.report.warn("no earlier version of %s is on record, so nothing is deleted", name)
	}
	c.adopt()
	c.recordExcluded(excluded)
	c.plan.deferred = c.options.Update && c.plan.occupied
	for _, v := range c.tree.volumes {
		c.staging.findComplete(v)
	}
	c.sources.find(c.foreign)
	c.modes.planTopMode(top, hasForeign || c.keepsExcluded)
	c.modes.planInheritedModes()
	return c.tree.canceled()
}

// adopt decides whether the correct files of a directory without a record count as a copy, which
// updates may change. They do if the directory is exactly the folder, or with Force, which gives up
// whatever is at the folder's paths. Otherwise they may be the user's originals. A forced
// update adopts them even if there is a record.
func (c *comparison) adopt() {
	if c.record == nil || len(c.plan.found) == 0 || c.plan.conflicts.orNil() != nil {
		return
	}
	if c.record.Manifest != nil && !(c.options.Update && c.forces()) {
		return
	}
	differences := len(c.plan.blobs) + len(c.plan.others) + len(c.foreign) + len(c.report.Excluded)
	if c.forces() || (!c.report.failed && differences == 0) {
		c.plan.found = nil
		return
	}
	c.report.warn("%s already had %d of the folder's entries, which updates will treat as yours; if it is only a copy, get this version again with --update --force",
		c.tree.root.Name(), len(c.plan.found))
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
		kind = c.guard.protects(c.tree.osPath(p))
	}
	if err := c.staging.findVolume(p, listed); err != nil && kind == "" {
		return err
	}
	if c.exact && !listed && c.tree.volumes.isMountPoint(p) {
		kind = "a mount point"
	}
	if kind != "" {
		c.report.warn("--delete spares %q, which is %s", p, kind)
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
	names, err := c.tree.list(p)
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
			c.plan.found = append(c.plan.found, group...)
		}
		if err := c.report.skip(child, err); err != nil {
			return err
		}
	}
	for _, name := range unlisted {
		if child := join(p, name); !aliases[name] {
			if err := c.report.skip(child, c.compareUnlisted(child)); err != nil {
				return err
			}
		}
	}
	if err := c.compareRespelled(p, entries); err != nil {
		return err
	}
	return c.tree.canceled()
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
	mayDelete := c.exact || (c.options.Update && c.history.hasPath(other))
	if mayDelete {
		c.plan.respelled[p] = path.Base(other)
		return false
	}
	_, err := c.tree.examine(p)
	return err == nil
}

// compareListed compares the existing path p with the entries at or below it.
func (c *comparison) compareListed(p string, entries []*Entry, private bool) error {
	c.plan.occupied = true
	o, err := c.tree.examine(p)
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
			c.plan.found = append(c.plan.found, entries[0])
		}
		c.modes.planMode(o, &want)
		c.perms.withhold(o)
		return c.visitDir(o, true, func() error { return c.compareDir(p, entries, private || o.mode&dirAccess != dirAccess) })
	case o.mode.IsDir():
		c.missing(p, entries, private)
		return c.visitDir(o, false, func() error { return c.clearDir(o) })
	}
	c.plan.held.add(o)
	former, _ := c.history.at(p)
	if o.mayEqual(want) {
		err = c.stamps.identify(o, &want)
	} else if slices.ContainsFunc(former, o.mayEqual) {
		err = c.tree.read(o)
	}
	if err != nil && !(c.forces() && errors.Is(err, fs.ErrPermission)) {
		return err
	}
	unedited := slices.ContainsFunc(former, o.equals)
	if o.equals(want) && !unedited {
		c.plan.found = append(c.plan.found, entries[0])
	}
	switch {
	case o.equals(want) && want.Kind == Link:
		return nil
	case o.equals(want) && c.mustSeparate(o, &want):
		c.plan.replace[p] = o
	case o.equals(want):
		c.modes.planMode(o, &want)
		c.sources.present = append(c.sources.present, entries[0])
		return nil
	case unedited && c.options.Update:
		c.plan.replace[p] = o
	default:
		c.inTheWay(o, len(former) > 0 && !unedited)
	}
	c.plan.older = append(c.plan.older, former...)
	c.sources.spare = append(c.sources.spare, o)
	c.missing(p, entries, private || o.mode&fileAccess != fileAccess)
	return nil
}

// mustSeparate reports whether o, which has the content of e, has other names with which it must
// not share its mode or later edits.
func (c *comparison) mustSeparate(o *occupant, e *Entry) bool {
	return o.linked && (c.modes.fixedMode(o, e) != o.mode || c.isTwin(o))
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
	names, err := c.tree.list(o.path)
	if err != nil {
		return err
	}
	_, wasDir := c.history.at(o.path)
	if (wasDir && c.options.Update) || c.exact {
		if deleted, err := c.compareFormerDir(o); err != nil || deleted {
			return err
		}
	}
	if len(names) > 0 || c.tree.volumes.isMountPoint(o.path) {
		c.plan.conflicts.add(o.path, false)
		c.plan.conflicts.NonEmpty = append(c.plan.conflicts.NonEmpty, o.path)
		return nil
	}
	if wasDir {
		c.plan.older = append(c.plan.older, Entry{Path: o.path, Kind: Dir})
	}
	c.inTheWay(o, false)
	return nil
}

func (c *comparison) inTheWay(o *occupant, edited bool) {
	if !c.forces() {
		c.plan.conflicts.add(o.path, edited)
		return
	}
	o.forced = true
	c.plan.replace[o.path] = o
}

// compareUnlisted plans what happens to a path that the manifest lacks.
func (c *comparison) compareUnlisted(p string) error {
	o, err := c.tree.examine(p)
	if errors.Is(err, fs.ErrNotExist) { // another program's temporary file
		return nil
	}
	if err != nil {
		return err
	}
	isStaging := p == c.tree.volumes.of(p).staging
	switch former, wasDir := c.history.at(p); {
	case isStaging && o.mode.IsDir():
	case isStaging:
		c.inTheWay(o, false)
	case o.mode.IsDir() && (wasDir || c.exact):
		return c.visitDir(o, false, func() error { return c.compareUnlistedDir(o) })
	case o.mode.IsDir():
		c.keepForeign(o)
	case isSiblingName(path.Base(p)) && !c.isRecorded(o, former):
		c.plan.debris = append(c.plan.debris, p)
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

// isRecorded reports whether o has the content of one of the former entries at its path. It reads o
// if there are any.
func (c *comparison) isRecorded(o *occupant, former []Entry) bool {
	return len(former) > 0 && c.tree.read(o) == nil && slices.ContainsFunc(former, o.equals)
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
	c.plan.occupied = true
	if _, wasDir := c.history.at(o.path); wasDir {
		c.plan.older = append(c.plan.older, Entry{Path: o.path, Kind: Dir})
	}
	staying := func() int {
		return len(c.report.Leftovers) + len(c.report.Excluded) + len(c.report.Failed) + len(c.plan.conflicts.Paths)
	}
	before := staying()
	leftovers := c.report.Leftovers
	if err := c.compareDir(o.path, nil, false); err != nil {
		return false, err
	}
	if !c.options.Update || c.tree.volumes.isMountPoint(o.path) {
		c.report.Leftovers = append(leftovers, o.path)
		return false, nil
	}
	if staying() > before {
		return false, nil
	}
	c.plan.deletions = append(c.plan.deletions, o)
	return true, nil
}

// compareFormerFile plans to delete a file or link of an earlier version, if it is unchanged.
// With Options.Delete, any file goes.
func (c *comparison) compareFormerFile(o *occupant, former []Entry) error {
	c.plan.occupied = true
	c.plan.held.add(o)
	c.plan.older = append(c.plan.older, former...)
	c.sources.spare = append(c.sources.spare, o)
	if len(former) > 0 || c.sources.isPublic(o) { // A server learns which blocks a basis has.
		c.plan.bases.add(o)
	}
	if c.exact {
		o.forced = true
		c.plan.deletions = append(c.plan.deletions, o)
		return nil
	}
	if !c.options.Update {
		c.report.Leftovers = append(c.report.Leftovers, o.path)
		c.report.Outdated = true
		return nil
	}
	if slices.ContainsFunc(former, o.mayEqual) {
		if err := c.tree.read(o); err != nil {
			return err
		}
	}
	switch {
	case slices.ContainsFunc(former, o.equals):
		c.plan.deletions = append(c.plan.deletions, o)
	case c.options.Force: // From now on, it is the user's.
		c.plan.older = c.plan.older[:len(c.plan.older)-len(former)]
		c.report.Leftovers = append(c.report.Leftovers, o.path)
	default:
		c.plan.conflicts.add(o.path, true)
	}
	return nil
}

// missing plans to create p, with the entries at or below it. private means that local modes
// restrict who may read them.
func (c *comparison) missing(p string, entries []*Entry, private bool) {
	for _, e := range entries {
		c.readOnly.inherit(p, e)
		if !e.hasData() {
			c.plan.others = append(c.plan.others, e)
			continue
		}
		b := c.plan.bySum[e.SHA256]
		if b == nil {
			b = new(blob)
			c.plan.bySum[e.SHA256] = b
			c.plan.blobs = append(c.plan.blobs, b)
		}
		b.entries = append(b.entries, e)
		c.plan.private = c.plan.private || private || c.perms.privateAtSource(e)
	}
}
