package folder

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
)

// switchVersion replaces the old version with the staged one. It needs no journal: the record lists
// both versions meanwhile, so the next run plans the remaining steps like any other update.
func (t *Target) switchVersion() error {
	if err := t.plan.checkWritable(t.readOnly.tryWrite, t.report); err != nil {
		return err
	}
	if t.report.failed {
		return fmt.Errorf("nothing was updated, because %w", t.report.failure())
	}
	if err := t.staging.sync(); err != nil {
		return err
	}
	if err := t.switcher.recheck(); err != nil {
		return err
	}
	t.ctx = context.WithoutCancel(t.ctx) // It is better to finish than to leave a mixture.
	s := newSchedule(t.plan, t.selection, t.tree)
	t.plan.recordDetours(s.swaps)
	if err := t.begin(); err != nil {
		return err
	}
	if err := t.switcher.carryOut(s); err != nil {
		return err
	}
	t.plan.forgetDetours(s.swaps, t.report)
	// The record must not forget an old file that a power failure can bring back.
	parents := make(map[string]bool)
	for _, o := range t.plan.outgoing() {
		parents[path.Dir(o.path)] = true
	}
	t.tree.sync(slices.Collect(maps.Keys(parents))) // Some are gone, and not all systems sync directories.
	return nil
}

// A switcher carries out the schedule of an update.
type switcher struct {
	*writer
	respeller *respeller
}

// recheck returns a [*ConflictError] for what the user has written during the download. It reads
// the outgoing files again, because an edit can preserve size and time.
func (sw *switcher) recheck() error {
	sw.tree.cursor.truncate(0)
	conflicts := new(ConflictError)
	for _, o := range sw.plan.outgoing() {
		if o.forced || o.mode.IsDir() {
			continue
		}
		now, err := sw.tree.examine(o.path)
		if b := sw.plan.bySum[o.sum]; errors.Is(err, fs.ErrNotExist) && (b == nil || !b.moved) {
			continue
		}
		if err != nil || sw.tree.read(now) != nil || now.sum != o.sum || now.target != o.target {
			conflicts.add(o.path, true)
			continue
		}
		o.modTime = now.modTime
	}
	conflicts.Paths = append(conflicts.Paths, sw.appeared()...)
	return cmp.Or(sw.tree.canceled(), conflicts.orNil())
}

// appeared returns the paths to be added that exist by now. It does not look up another spelling of
// what is to be deleted, which a FUSE file system would remember beyond the deletion.
func (sw *switcher) appeared() (paths []string) {
	emptied := make(map[string]bool)
	for _, o := range sw.plan.deletions {
		if o.mode.IsDir() {
			emptied[o.path] = true
		}
	}
	for s := range sw.plan.steps() {
		if sw.plan.replace[s.Path] != nil || emptied[s.Path] || enclosing(sw.plan.respelled, s.Path) != "" {
			continue
		}
		if _, err := sw.tree.lstat(s.Path); err == nil {
			paths = append(paths, s.Path)
		}
	}
	return paths
}

// carryOut changes the tree.
func (sw *switcher) carryOut(s *schedule) error {
	if err := sw.deleteAll(slices.Concat(s.aliases, s.abandoned)); err != nil {
		return err
	}
	for _, former := range slices.Sorted(maps.Keys(s.spellings)) {
		p := s.spellings[former]
		if err := sw.report.skip(p, sw.respeller.clearAlias(former, p)); err != nil {
			return err
		}
	}
	for _, steps := range [][]step{s.additions, s.replacements} {
		if err := sw.report.require(func() error { return sw.createAll(slices.Values(steps)) }); err != nil {
			return err
		}
	}
	for _, w := range s.swaps {
		if err := sw.report.require(func() error { return sw.swap(w) }); err != nil {
			return err
		}
	}
	return sw.deleteAll(s.deletions)
}
