package folder

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"syscall"
	"time"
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
	version   Version
	selection // of the entries that the system can represent
	hints     *Hints
	options   Options
	dryRun    bool
	canceled  func() error // the Err method of Prepare's context

	root     *os.Root
	resolved string // the absolute path of root, without links
	cursor   cursor
	record   *Record // nil if none can be kept
	buf      []byte
	stamps   stampSet
	volumes  volumes
	readOnly readOnlyDirs

	plan
	report    Report
	deferred  bool // files stay staged until Finish
	failed    bool // an entry has failed that another run may restore
	ownerLost bool // a replaced file could not keep its user or group
	complete  bool // nothing that is staged is needed any longer

	lookupWait time.Duration // spent in awaitAbsence
}

// entryAt returns the entry with the path p, or nil.
func (t *Target) entryAt(p string) *Entry {
	if i, ok := slices.BinarySearchFunc(t.entries, p, func(e *Entry, p string) int { return comparePaths(e.Path, p) }); ok {
		return t.entries[i]
	}
	return nil
}

// Missing returns the files that must still be fetched, in canonical order: one for each distinct
// SHA256, and none of size 0.
func (t *Target) Missing() []Entry {
	var missing []Entry
	for _, b := range t.blobs {
		if !b.ended {
			missing = append(missing, *b.entries[0])
		}
	}
	return missing
}

// Needs reports whether e is still missing and has not failed.
func (t *Target) Needs(e Entry) bool { return !t.bySum[e.SHA256].ended }

// Report describes the restore so far.
func (t *Target) Report() Report { return t.report }

// Root returns the directory. [Target.Close] closes it.
func (t *Target) Root() *os.Root { return t.root }

// TempName returns the name, relative to [Target.Root], at which the caller writes e before it
// calls [Target.Commit]. The name is in the staging directory of e's file system, and otherwise
// depends only on e.SHA256, so a later run can resume.
func (t *Target) TempName(e Entry) string {
	return join(t.volumes.of(e.Path).staging, hex.EncodeToString(e.SHA256[:]))
}

// Write stores data, which the caller has verified, for every missing path that has e's SHA256.
func (t *Target) Write(e Entry, data []byte) error {
	if int64(len(data)) != e.Size {
		return t.Fail(e, fmt.Errorf("got %d bytes, want %d", len(data), e.Size))
	}
	return t.end(e, func(b *blob, i int) error { return t.store(b, i, bytes.NewReader(data)) })
}

// Commit is like [Target.Write] for the file at [Target.TempName], which the caller has closed.
func (t *Target) Commit(e Entry) error {
	return t.end(e, func(b *blob, i int) error {
		if i == 0 && !t.deferred {
			return t.moveStaged(b, 0)
		}
		f, err := t.openStaged(b, 0)
		if err != nil {
			return err
		}
		defer f.Close()
		if i == 0 {
			return nil
		}
		return t.store(b, i, f)
	})
}

// Fail gives up every missing path that has e's SHA256.
func (t *Target) Fail(e Entry, err error) error {
	return t.end(e, func(*blob, int) error { return err })
}

// end calls do for each entry of e's blob. The first comes last, as it uses up the staged file.
func (t *Target) end(e Entry, do func(b *blob, i int) error) error {
	b := t.bySum[e.SHA256]
	b.ended = true
	for i, e := range slices.Backward(b.entries) {
		if err := t.skip(e.Path, do(b, i)); err != nil {
			return err
		}
	}
	return nil
}

func (t *Target) store(b *blob, i int, content io.Reader) error {
	if t.deferred {
		return t.stage(b, i, content)
	}
	return t.place(b.entries[i], content)
}

// skip records that p has failed, if err is not nil. It returns an error if there is no point in
// trying other entries.
func (t *Target) skip(p string, err error) error {
	if err == nil {
		return nil
	}
	t.failed = true
	if t.canceled() != nil {
		return t.canceled()
	}
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return fmt.Errorf("%q: %w", p, err)
	}
	t.reject(p, err)
	return nil
}

// reject adds a failure to the report, without the names of temporary files.
func (t *Target) reject(p string, err error) {
	switch e := err.(type) {
	case *fs.PathError:
		err = e.Err
		if errors.Is(err, fs.ErrPermission) {
			err = fmt.Errorf("no access to the local copy: %w", err)
		}
	case *os.LinkError:
		err = fmt.Errorf("the file system cannot create it: %w", e.Err)
	}
	t.report.Failed = append(t.report.Failed, Failure{p, err.Error(), err})
}

func (t *Target) warn(format string, args ...any) {
	t.report.Warnings = append(t.report.Warnings, fmt.Sprintf(format, args...))
}

// failure summarizes the failed entries, or returns nil.
func (t *Target) failure() error {
	failed := t.report.Failed
	if len(failed) == 0 {
		return nil
	}
	slices.SortStableFunc(failed, func(a, b Failure) int { return comparePaths(a.Path, b.Path) })
	return fmt.Errorf("cannot restore %d of the folder's files; the first is %q: %w", len(failed), failed[0].Path, failed[0].err)
}

// Finish completes the restore, and returns an error if any entry has failed. An update leaves the
// tree as it is unless all files have arrived. After an [*InexactError], all entries are in place.
func (t *Target) Finish() error {
	for _, e := range t.Missing() {
		if err := t.Fail(e, errors.New("it has not arrived")); err != nil {
			return err
		}
	}
	finish := func() error { return t.createAll(t.otherSteps) }
	if t.deferred {
		finish = t.switchVersion
	}
	if err := finish(); err != nil {
		return err
	}
	if err := t.loosenModes(); err != nil {
		return err
	}
	testHookStep()
	t.complete = !t.failed
	for _, v := range t.volumes.own() {
		if err := t.removeStaging(v); err != nil {
			return err
		}
	}
	if t.options.Times {
		if err := t.restoreTimes(); err != nil {
			return err
		}
	}
	t.forgetGone()
	return cmp.Or(t.saveRecord(false), t.failure(), t.inexact())
}

// forgetGone takes what has been deleted or replaced off the record. If it reappears, it is the
// user's.
func (t *Target) forgetGone() {
	deleted := make(map[string]bool)
	for _, o := range t.deletions {
		deleted[o.path] = o.gone
	}
	t.older = slices.DeleteFunc(t.older, func(e Entry) bool {
		if now := t.entryAt(e.Path); e.Kind == Dir && now != nil && now.Kind == Dir { // See recordExcluded.
			return false
		}
		o := t.replace[e.Path]
		return deleted[e.Path] || (o != nil && o.gone)
	})
}

// Close releases the directory, and makes read-only what an update has unlocked. The staging
// directory stays for a later run, unless it is empty.
func (t *Target) Close() error {
	testHookStep()
	var err error
	for _, v := range t.volumes.own() {
		err = errors.Join(err, t.unlinkStaging(v), t.removeStaging(v))
	}
	return errors.Join(err, t.lockAll(), t.root.Close())
}
