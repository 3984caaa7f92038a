package folder

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
)

// Options control a restore.
type Options struct {
	// Force replaces what is in the way of an entry, except for non-empty directories.
	Force bool
	// Update replaces and deletes the unchanged entries of earlier versions. The tree does not change
	// until all new files are staged. A read-only tree is changed too, and stays read-only.
	Update bool
	// Confirm is called before an update without Delete changes anything, if it would delete more
	// than half of the copy. An error ends the update, as does a nil Confirm.
	Confirm func(*LossError) error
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
// with a [*ConflictError] or a [*LossError].
func DryRun(ctx context.Context, dir string, v Version, options Options) (*Preview, error) {
	t, err := newTarget(ctx, v, options)
	if err != nil {
		return nil, err
	}
	t.staging.dryRun = true
	switch err := t.attach(dir); {
	case errors.Is(err, fs.ErrNotExist):
		t.selection.restrict()
		c := t.newComparison(nil, nil)
		c.missing("", t.selection.entries, false)
		c.recordExcluded(nil)
	case err != nil:
		return nil, err
	default:
		defer t.tree.root.Close()
		defer t.tree.cursor.truncate(0)
		if err := t.compare(); err != nil {
			return nil, err
		}
		if err := t.plan.checkWritable(t.readOnly.mayWrite, t.report); err != nil {
			return nil, err
		}
	}
	t.report.addModes(t.plan, t.tree.volumes)
	p := &Preview{Report: t.Report(), Changes: t.plan.changes()}
	for _, b := range t.plan.blobs {
		if b.source == nil && !b.staged {
			p.Missing += b.entries[0].Size
		}
	}
	return p, errors.Join(t.checkPlan(), cmp.Or(t.report.failure(), t.inexact()))
}

// attach opens the directory and its record, and selects the entries for it.
func (t *Target) attach(dir string) (err error) {
	if t.tree.resolved, err = realPath(dir); err != nil {
		return err
	}
	if t.options.Delete {
		if err := newGuard(t.options).checkTarget(t.tree.resolved); err != nil {
			return err
		}
	}
	if t.tree.root, err = os.OpenRoot(dir); err != nil {
		return err
	}
	t.tree.cursor.root = t.tree.root
	if err := t.recorder.load(t.options.Records, dir); err != nil {
		t.tree.root.Close()
		return err
	}
	record := t.recorder.record
	t.readOnly.load(record)
	var trusted []byte
	if record != nil && t.options.Update && !t.options.Checksum {
		trusted = record.Stamps
	}
	t.stamps.load(trusted)
	t.selection.restrict()
	return nil
}

// compare makes the plan.
func (t *Target) compare() error {
	if err := t.staging.findVolume("", true); err != nil {
		return err
	}
	info, err := t.tree.root.Stat(".")
	if err != nil {
		return err
	}
	top := newOccupant("", info)
	own, excluded, dropped := t.recorder.selectHistory(t.selection)
	c := t.newComparison(own, newGuard(t.options))
	return c.run(top, excluded, dropped)
}

func (t *Target) prepare() error {
	t.selection.dropClashes()
	if err := t.compare(); err != nil {
		return err
	}
	if err := t.checkPlan(); err != nil {
		return err
	}
	if err := t.recorder.handle(t.readOnly.save()); err != nil {
		return err
	}
	if err := t.staging.prepareVolumes(t.writer.mkdir); err != nil {
		return err
	}
	t.report.addModes(t.plan, t.tree.volumes)
	for _, p := range t.plan.debris {
		dir, _ := split(p)
		t.readOnly.unlock(dir)
		t.tree.root.Remove(p)
	}
	t.staging.linkSources()
	if err := t.plan.requireSpace(t.tree, t.hints); err != nil {
		return err
	}
	if !t.plan.deferred {
		if err := t.begin(); err != nil {
			return err
		}
	}
	return t.reuse()
}

// begin precedes the first change to the tree.
func (t *Target) begin() error {
	if err := t.recorder.save(t.plan, t.plan.deferred); err != nil {
		return err
	}
	return t.metadata.tightenModes(t.plan.chmods)
}

// reuse commits the blobs that need no download. It copies all before it commits one, which may
// replace the source of another.
func (t *Target) reuse() error {
	for _, b := range t.plan.blobs {
		if b.source != nil && !b.staged {
			b.staged = t.writer.copySource(b)
		}
	}
	for _, b := range t.plan.blobs {
		if b.staged {
			if err := t.Commit(*b.entries[0]); err != nil {
				return err
			}
		}
	}
	return t.tree.canceled()
}
