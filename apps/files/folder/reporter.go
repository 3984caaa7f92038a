package folder

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
)

// A reporter collects the report of a restore, and decides which failures end it.
type reporter struct {
	Report
	canceled func() error
	failed   bool // an entry has failed that another run may restore
}

// skip records that p has failed, if err is not nil. It returns an error if there is no point in
// trying other entries.
func (r *reporter) skip(p string, err error) error {
	if err == nil {
		return nil
	}
	r.failed = true
	if r.canceled() != nil {
		return r.canceled()
	}
	if isFull(err) {
		return fmt.Errorf("%q: %w", p, err)
	}
	r.reject(p, err)
	return nil
}

// reject adds a failure to the report, without the names of temporary files.
func (r *reporter) reject(p string, err error) {
	switch e := err.(type) {
	case *fs.PathError:
		err = e.Err
		if errors.Is(err, fs.ErrPermission) {
			err = fmt.Errorf("no access to the local copy: %w", err)
		}
	case *os.LinkError:
		err = fmt.Errorf("the file system cannot create it: %w", e.Err)
	}
	r.Failed = append(r.Failed, Failure{p, err.Error(), err})
}

func (r *reporter) warn(format string, args ...any) {
	r.Warnings = append(r.Warnings, fmt.Sprintf(format, args...))
}

// failure summarizes the failed entries, or returns nil.
func (r *reporter) failure() error {
	failed := r.Failed
	if len(failed) == 0 {
		return nil
	}
	slices.SortStableFunc(failed, func(a, b Failure) int { return comparePaths(a.Path, b.Path) })
	return fmt.Errorf("cannot restore %d of the folder's files; the first is %q: %w", len(failed), failed[0].Path, failed[0].err)
}

// require runs a part of the switch on which the rest depends, and returns an error if an entry
// fails in it. Links do not count where there can be none, or no update would ever complete.
func (r *reporter) require(part func() error) error {
	before := len(r.Failed)
	if err := part(); err != nil {
		return err
	}
	for _, f := range r.Failed[before:] {
		if !errors.Is(f.err, errNoLinks) {
			return fmt.Errorf("the update is incomplete: %w", r.failure())
		}
	}
	return nil
}

// addModes adds the planned modes to the report, except on volumes that are known to have none.
func (r *reporter) addModes(planned *plan, all volumes) {
	modeless := func(p string) bool { return all.of(p).modeless }
	for _, m := range slices.Concat(planned.chmods, planned.newModes) {
		if !modeless(m.path) {
			r.ModesChanged++
		}
	}
	r.Stricter = slices.DeleteFunc(r.Stricter, modeless)
	slices.SortFunc(r.Stricter, comparePaths)
	if len(planned.disputed) > 0 {
		r.warn("the servers disagree about modes, so new content gets the strictest, and %d of the existing entries keep theirs; the first is %q",
			len(planned.disputed), slices.MinFunc(planned.disputed, comparePaths))
	}
}
