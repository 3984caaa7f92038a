package folder

import (
	"context"
	"fmt"
	"slices"
)

// An InexactError reports that an update with [Options.Delete] is complete, but has had to keep
// paths that are neither part of the version nor excluded.
type InexactError struct {
	Paths []string // slash-separated, relative to the target
}

// Error names the first path.
func (e *InexactError) Error() string {
	return fmt.Sprintf("the copy is not exact, because --delete cannot remove %d of its extra paths; the first is %q", len(e.Paths), e.Paths[0])
}

// inexact returns an [*InexactError] if the restore should leave nothing over, but does.
func (t *Target) inexact() error {
	if !t.options.Delete || len(t.report.Leftovers) == 0 {
		return nil
	}
	return &InexactError{t.report.Leftovers}
}

// Verify compares the directory with the version once more, after [Target.Finish]. It returns an
// error if names, contents or links differ, because another program has written there meanwhile.
// It trusts the first comparison if that has left nothing to do.
func (t *Target) Verify(ctx context.Context) error {
	if len(t.plan.blobs)+len(t.plan.others)+len(t.plan.deletions) == 0 {
		return nil
	}
	options := t.options
	options.Checksum = false
	p, err := DryRun(ctx, t.tree.resolved, t.version, options)
	if p == nil {
		return err
	}
	// A file system without modes always has the wrong ones.
	if i := slices.IndexFunc(p.Changes, func(c Change) bool { return c.Action != Chmod }); i >= 0 {
		return fmt.Errorf("the copy is not exact, because %q has changed during the update", p.Changes[i].Path)
	}
	return err
}
