package folder

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
)

// testHookStep is called before each change to the disk, so that tests can simulate a crash.
var testHookStep = func() {}

// A Target is a directory in which a manifest is being restored. It never writes outside that
// directory or through a symbolic link, and a file appears under its name only when it is complete.
//
// If an entry fails, the restore continues, and Finish reports it. The other methods return only
// errors that concern all entries, such as a full disk.
//
// Root, TempName and OpenBasis are safe for concurrent use. The other methods are not.
type Target struct {
	version Version
	hints   *Hints
	options Options
	ctx     context.Context // not canceled once the restore must finish

	tree      *tree
	report    *reporter
	selection *selection
	plan      *plan
	readOnly  *readOnlyDirs
	stamps    *stampSet
	recorder  *recorder
	perms     *permissions
	staging   *stagingArea
	writer    *writer
	metadata  *metadataWriter
	switcher  *switcher
}

// Missing returns the files that must still be fetched, in canonical order: one for each distinct
// SHA256, and none of size 0.
func (t *Target) Missing() []Entry {
	var missing []Entry
	for _, b := range t.plan.blobs {
		if !b.ended {
			missing = append(missing, *b.entries[0])
		}
	}
	return missing
}

// Needs reports whether e is still missing and has not failed.
func (t *Target) Needs(e Entry) bool { return !t.plan.bySum[e.SHA256].ended }

// Report describes the restore so far.
func (t *Target) Report() Report { return t.report.Report }

// Root returns the directory. [Target.Close] closes it.
func (t *Target) Root() *os.Root { return t.tree.root }

// TempName returns the name, relative to [Target.Root], at which the caller writes e before it
// calls [Target.Commit]. The name is in the staging directory of e's file system, and otherwise
// depends only on e.SHA256, so a later run can resume.
func (t *Target) TempName(e Entry) string { return t.staging.firstName(&e) }

// Write stores data, which the caller has verified, for every missing path that has e's SHA256.
func (t *Target) Write(e Entry, data []byte) error {
	if int64(len(data)) != e.Size {
		return t.Fail(e, fmt.Errorf("got %d bytes, want %d", len(data), e.Size))
	}
	return t.end(e, func(b *blob, i int) error { return t.writer.store(b, i, bytes.NewReader(data)) })
}

// Commit is like [Target.Write] for the file at [Target.TempName], which the caller has closed.
func (t *Target) Commit(e Entry) error {
	return t.end(e, func(b *blob, i int) error {
		if i == 0 && !t.plan.deferred {
			return t.writer.moveStaged(b, 0)
		}
		f, err := t.staging.open(b, 0)
		if err != nil {
			return err
		}
		defer f.Close()
		if i == 0 {
			return nil
		}
		return t.writer.store(b, i, f)
	})
}

// Fail gives up every missing path that has e's SHA256.
func (t *Target) Fail(e Entry, err error) error {
	return t.end(e, func(*blob, int) error { return err })
}

// end calls do for each entry of e's blob. The first comes last, as it uses up the staged file.
func (t *Target) end(e Entry, do func(b *blob, i int) error) error {
	b := t.plan.bySum[e.SHA256]
	b.ended = true
	for i, e := range slices.Backward(b.entries) {
		if err := t.report.skip(e.Path, do(b, i)); err != nil {
			return err
		}
	}
	return nil
}

// Finish completes the restore, and returns an error if any entry has failed. An update leaves the
// tree as it is unless all files have arrived. After an [*InexactError], all entries are in place.
func (t *Target) Finish() error {
	for _, e := range t.Missing() {
		if err := t.Fail(e, errors.New("it has not arrived")); err != nil {
			return err
		}
	}
	finish := func() error { return t.writer.createAll(t.plan.otherSteps) }
	if t.plan.deferred {
		finish = t.switchVersion
	}
	if err := finish(); err != nil {
		return err
	}
	if err := t.metadata.loosenModes(t.plan.chmods); err != nil {
		return err
	}
	testHookStep()
	t.staging.complete = !t.report.failed
	for _, v := range t.tree.volumes.own() {
		if err := t.staging.remove(v); err != nil {
			return err
		}
	}
	if t.options.Times {
		if err := t.metadata.restoreTimes(t.hints); err != nil {
			return err
		}
	}
	t.plan.forgetGone(t.selection)
	return cmp.Or(t.recorder.save(t.plan, false), t.report.failure(), t.inexact())
}

// Close releases the directory, and makes read-only what an update has unlocked. The staging
// directory stays for a later run, unless it is empty.
func (t *Target) Close() error {
	testHookStep()
	var err error
	for _, v := range t.tree.volumes.own() {
		err = errors.Join(err, t.staging.unlink(v), t.staging.remove(v))
	}
	return errors.Join(err, t.readOnly.lockAll(), t.tree.root.Close())
}
