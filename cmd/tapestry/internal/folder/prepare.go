package folder

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
)

// Options control a restore.
type Options struct {
	// Force replaces what is in the way of an entry, except for non-empty directories.
	Force bool
	// Update replaces and deletes the unchanged entries of earlier versions. The tree does not change
	// until all new files are staged. A read-only tree is changed too, and stays read-only.
	Update bool
	// Delete makes an update replace and delete all entries that differ from the version, including
	// the user's. It spares state directories, the homes of login accounts, and mount points that the
	// version lacks, and then ends with an [*InexactError].
	Delete bool
	// Exclude has the paths that are neither written nor deleted.
	Exclude Exclusions
	// IsStateDir, if not nil, reports whether a directory holds the state of a daemon.
	IsStateDir func(dir string) bool
	// Checksum makes an update read even the files that seem unchanged, as other restores do.
	Checksum bool
	// Perms gives existing entries the permissions that their hints and Umask allow. It removes
	// those that the hints forbid, and the setuid and setgid bits of files.
	Perms bool
	// Unanswered is the number of servers that were asked to confirm the hints for Perms, but did not.
	Unanswered int
	// Umask is the result of [Umask].
	Umask fs.FileMode
	// Times restores modification times.
	Times bool
	// Records is the directory that holds the [Record] of each target. Its parent counts as a state
	// directory.
	Records string
}

// Prepare compares the directory dir with v, and reuses the content that it finds there. The caller
// must hold a lock on dir, and passes the files that are still missing to the Target.
//
// If other content is in the way, Prepare changes nothing and returns a [*ConflictError].
func Prepare(ctx context.Context, dir string, v Version, options Options) (*Target, error) {
	t, err := newTarget(ctx, v, options)
	if err != nil {
		return nil, err
	}
	if err := t.attach(dir); err != nil {
		return nil, err
	}
	if err := t.prepare(); err != nil {
		t.Close()
		return nil, err
	}
	return t, nil
}

// A Preview describes what a restore would do.
type Preview struct {
	Report
	Changes []Change `json:"changes"`
	Missing int64    `json:"missing"` // the size of the content that no local file has, in bytes
}

// DryRun is like [Prepare], but writes nothing, and dir need not exist. It returns a preview also
// with a [*ConflictError].
func DryRun(ctx context.Context, dir string, v Version, options Options) (*Preview, error) {
	t, err := newTarget(ctx, v, options)
	if err != nil {
		return nil, err
	}
	t.dryRun = true
	switch err := t.attach(dir); {
	case errors.Is(err, fs.ErrNotExist):
		t.selectEntries()
		c := comparison{Target: t}
		c.missing("", t.entries, false)
		c.recordExcluded(nil)
	case err != nil:
		return nil, err
	default:
		defer t.root.Close()
		defer t.cursor.truncate(0)
		if err := t.compare(); err != nil {
			return nil, err
		}
		if err := t.checkWritable(t.mayWrite); err != nil {
			return nil, err
		}
	}
	t.reportModes()
	p := &Preview{Report: t.report, Changes: t.changes()}
	for _, b := range t.blobs {
		if b.source == nil && !b.staged {
			p.Missing += b.entries[0].Size
		}
	}
	return p, errors.Join(t.conflicts.orNil(), cmp.Or(t.failure(), t.inexact()))
}

func newTarget(ctx context.Context, v Version, options Options) (*Target, error) {
	m, err := v.Decode()
	if err != nil {
		return nil, err
	}
	hints, err := DecodeHints(m, v.Modes, v.Times)
	if err != nil {
		return nil, err
	}
	t := &Target{version: v, hints: hints, options: options, canceled: ctx.Err, buf: make([]byte, 256<<10)}
	t.bySum = make(map[[32]byte]*blob)
	t.replace = make(map[string]*occupant)
	t.respelled = make(map[string]string)
	t.withheld = make(map[string]fs.FileMode)
	t.readOnly.byPath = make(map[string]readOnlyState)
	t.volumes = volumes{newVolume("", mount{})}
	if len(v.Modes) == 0 && hasExecutableBit {
		t.warn("no modes have arrived, so private files may be readable by others; they need a release after 0.3.0 in the daemon and in a server")
	}
	if options.Unanswered > 0 {
		t.warn("%d of the servers asked for modes did not answer, so --perms follows the others, which may be out of date", options.Unanswered)
	}
	t.entries = make([]*Entry, len(m.Entries))
	for i := range m.Entries {
		t.entries[i] = &m.Entries[i]
	}
	return t, nil
}

// selectEntries drops the entries that are excluded, or that this system cannot name.
func (t *Target) selectEntries() {
	t.selection = t.filter(t.entries)
	t.entries = slices.DeleteFunc(t.entries, func(e *Entry) bool {
		if e.Kind == File {
			t.report.Files++
			t.report.Size += e.Size
		}
		if representable(e.Path) {
			return false
		}
		t.reject(e.Path, errors.New("not a valid file name on this system"))
		return true
	})
}

// attach opens the directory and its record, and selects the entries for it.
func (t *Target) attach(dir string) (err error) {
	if t.resolved, err = realPath(dir); err != nil {
		return err
	}
	if t.options.Delete {
		if err := newGuard(t.options).checkTarget(t.resolved); err != nil {
			return err
		}
	}
	if t.root, err = os.OpenRoot(dir); err != nil {
		return err
	}
	t.cursor.root = t.root
	t.record, err = ReadRecord(t.options.Records, dir)
	if err = t.recordFailed(err); err != nil {
		t.root.Close()
		return err
	}
	t.readOnly.load(t.record)
	var trusted []byte
	if t.record != nil && t.options.Update && !t.options.Checksum {
		trusted = t.record.Stamps
	}
	t.stamps = decodeStamps(trusted)
	t.selectEntries()
	return nil
}

// recordFailed handles an error of the record, if any. Only an update without Delete needs it.
func (t *Target) recordFailed(err error) error {
	switch {
	case err == nil:
		return nil
	case t.options.Update && !t.options.Delete:
		return fmt.Errorf("cannot keep the record of %s: %w", t.root.Name(), err)
	}
	t.record = nil
	t.warn("cannot keep the record of %s, which an update without --delete needs: %v", t.root.Name(), err)
	return nil
}

func (t *Target) saveRecord(switching bool) error {
	if t.record == nil {
		return nil
	}
	testHookStep()
	t.record.Stamps = t.stamps.encode()
	return t.recordFailed(t.record.save(t.version, &t.plan, switching))
}

func (t *Target) compare() error {
	if err := t.findVolume("", true); err != nil {
		return err
	}
	info, err := t.root.Stat(".")
	if err != nil {
		return err
	}
	top := newOccupant("", info)
	own, excluded, dropped := t.selectHistory(t.entries)
	c := comparison{
		Target: t, history: own, guard: newGuard(t.options), exact: t.options.Delete,
		linked: make(map[inode]bool), public: map[string]bool{"": true}, deleted: make(map[string]bool),
	}
	c.withhold(top)
	c.noteReadOnly(top)
	if err := c.compareDir("", t.entries, false); err != nil {
		return err
	}
	t.mixed = len(c.foreign) > 0 && (dropped || (t.record != nil && t.record.Mixed))
	t.conflicts.Mixed = dropped && t.options.Update && !c.exact
	if dropped && !c.exact && (c.occupied || t.mixed) {
		t.warn("earlier downloads in %s may belong to another folder, so updates will treat them as your files", t.root.Name())
	}
	if t.failed { // A part of the tree is unknown.
		t.older = slices.Compact(c.history)
	}
	slices.SortStableFunc(t.report.Leftovers, func(a, b string) int { return strings.Count(a, "/") - strings.Count(b, "/") })
	if t.options.Update && !c.exact && t.record.Manifest == nil && t.occupied && len(c.foreign) > 0 {
		t.warn("no earlier version of %s is on record, so nothing is deleted", t.root.Name())
	}
	c.adopt()
	c.recordExcluded(excluded)
	t.deferred = t.options.Update && t.occupied
	c.findSources()
	c.planTopMode(top)
	c.planInheritedModes()
	return t.canceled()
}

// adopt decides whether the correct files of a directory without a record count as a copy, which
// updates may change. They do if the directory is exactly the folder, or with Force, which gives up
// whatever is at the folder's paths. Otherwise they may be the user's originals. A forced
// update adopts them even if there is a record.
func (c *comparison) adopt() {
	if c.record == nil || len(c.found) == 0 || c.conflicts.orNil() != nil {
		return
	}
	if c.record.Manifest != nil && !(c.options.Update && c.forces()) {
		return
	}
	if c.forces() || (!c.failed && len(c.blobs)+len(c.others)+len(c.foreign)+len(c.report.Excluded) == 0) {
		c.found = nil
		return
	}
	c.warn("%s already had %d of the folder's entries, which updates will treat as yours; if it is only a copy, get this version again with --update --force",
		c.root.Name(), len(c.found))
}

func (t *Target) prepare() error {
	t.entries = t.appendDistinct(make([]*Entry, 0, len(t.entries)), "", t.entries)
	if err := t.compare(); err != nil {
		return err
	}
	if err := t.conflicts.orNil(); err != nil {
		return err
	}
	if err := t.recordFailed(t.readOnly.save()); err != nil {
		return err
	}
	if err := t.prepareVolumes(); err != nil {
		return err
	}
	t.reportModes()
	for _, p := range t.debris {
		dir, _ := split(p)
		t.unlock(dir)
		t.root.Remove(p)
	}
	t.linkSources()
	if err := t.requireSpace(); err != nil {
		return err
	}
	if !t.deferred {
		if err := t.begin(); err != nil {
			return err
		}
	}
	return t.reuse()
}

// begin precedes the first change to the tree.
func (t *Target) begin() error {
	if err := t.saveRecord(t.deferred); err != nil {
		return err
	}
	return t.tightenModes()
}
