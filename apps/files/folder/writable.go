package folder

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
)

// checkWritable fails the changes in the directories that try rejects, at which the switch would
// stop halfway.
func (p *plan) checkWritable(try func(dir string) error, report *reporter) error {
	results := make(map[string]error)
	check := func(name string) error {
		parent, _ := split(p.respelledTop(name)) // See awaitAbsence.
		if _, ok := results[parent]; !ok {
			results[parent] = try(parent)
		}
		return report.skip(name, results[parent])
	}
	for s := range p.steps() {
		if err := check(s.Path); err != nil {
			return err
		}
	}
	for _, o := range p.deletions {
		if err := check(o.path); err != nil {
			return err
		}
	}
	return nil
}

// tryWrite creates and removes a file in the directory p, or in its deepest existing ancestor.
func (r *readOnlyDirs) tryWrite(p string) error {
	dir, err := r.tree.cursor.enter(p, nil)
	if err != nil {
		parent, _ := split(p)
		return r.tryWrite(parent)
	}
	r.unlock(p)
	name := new(Entry).siblingName()
	f, err := createNew(dir, name, 0o600)
	if isFull(err) { // Deletions need no room.
		return nil
	}
	if err != nil {
		return fmt.Errorf("cannot write to its directory: %w", cmp.Or(errors.Unwrap(err), err))
	}
	return errors.Join(f.Close(), dir.Remove(name))
}

// mayWrite predicts the result of tryWrite without changing anything.
func (r *readOnlyDirs) mayWrite(p string) error {
	if _, err := r.tree.cursor.enter(p, nil); err != nil {
		parent, _ := split(p)
		return r.mayWrite(parent)
	}
	err := checkWriteAccess(r.tree.osPath(p))
	if err == nil || (errors.Is(err, fs.ErrPermission) && r.byPath[p] == locked) {
		return nil
	}
	return fmt.Errorf("cannot write to its directory: %w", err)
}
