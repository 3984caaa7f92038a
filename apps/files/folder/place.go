package folder

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"strings"

	"github.com/tapestry-dolr/tapestry/apps/files/space"
)

// A writer creates, replaces and deletes the entries of the tree, as far as the plan allows.
type writer struct {
	tree     *tree
	plan     *plan
	staging  *stagingArea
	perms    *permissions
	readOnly *readOnlyDirs
	stamps   *stampSet
	report   *reporter
}

// siblingName returns the name of e's temporary file in its own directory.
func (e *Entry) siblingName() string { return siblingName([8]byte(e.SHA256[:])) }

func siblingName(id [8]byte) string { return staging + "-" + hex.EncodeToString(id[:]) }

func isSiblingName(name string) bool {
	suffix, ok := strings.CutPrefix(name, staging+"-")
	return ok && len(suffix) == 16 && strings.Trim(suffix, "0123456789abcdef") == ""
}

// store writes b.entries[i] to its place, or to the staging directory if that is deferred.
func (w *writer) store(b *blob, i int, content io.Reader) error {
	if w.plan.deferred {
		return w.stage(b, i, content)
	}
	return w.place(b.entries[i], content)
}

// stage writes b.entries[i] to the staging directory.
func (w *writer) stage(b *blob, i int, content io.Reader) error {
	dir, name, err := w.tree.cursor.parent(w.staging.name(b, i), nil)
	if err != nil {
		return err
	}
	return w.writeNew(dir, name, b.entries[i], content)
}

// copySource stages b from its source. It reports false if b must be downloaded after all.
func (w *writer) copySource(b *blob) bool {
	f, err := w.tree.open(b.source.path)
	if err != nil {
		return false
	}
	defer f.Close()
	h := sha256.New()
	e := b.entries[0]
	err = w.stage(b, 0, io.TeeReader(io.LimitReader(f, e.Size), h))
	if err != nil || [32]byte(h.Sum(nil)) != e.SHA256 {
		w.tree.root.Remove(w.staging.name(b, 0))
		return false
	}
	return true
}

// writeNew writes a temporary file for e. It never has more permissions than e gets.
func (w *writer) writeNew(dir *os.Root, name string, e *Entry, content io.Reader) error {
	testHookStep()
	perm := w.perms.ofFile(e)
	inherits := w.plan.replace[e.Path] != nil
	if inherits {
		perm = withoutGroup(perm)
	}
	f, err := createNew(dir, name, perm)
	if err != nil {
		return err
	}
	defer f.Close()
	testHookStep()
	if inherits { // The umask does not apply to inherited permissions.
		if err := w.perms.apply(f, e); err != nil {
			return err
		}
	}
	if err := w.tree.copy(io.NewOffsetWriter(space.SparseWriter{File: f}, 0), content); err != nil {
		return err
	}
	return f.Close()
}

// testHookSymlink lets tests simulate a file system without links.
var testHookSymlink = (*os.Root).Symlink

var errNoLinks = errors.New("the file system cannot create it: symbolic links are not supported or not permitted")

func symlink(dir *os.Root, target, name string) error {
	err := testHookSymlink(dir, filepath.FromSlash(target), name)
	if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, errLinkDenied) {
		return errNoLinks
	}
	return err
}

// place creates a file or link beside e and renames it. Neither step resolves e's parents again.
func (w *writer) place(e *Entry, content io.Reader) error {
	dir, name, err := w.tree.cursor.parent(e.Path, w.mkdir)
	if err != nil {
		return err
	}
	temp := e.siblingName()
	if e.Kind == Link {
		err = symlink(dir, e.Target, temp)
	} else {
		err = w.writeNew(dir, temp, e, content)
	}
	if err == nil {
		err = w.takePlace(dir, e.Path, func() error { return dir.Rename(temp, name) })
	}
	if err != nil {
		dir.Remove(temp)
		return err
	}
	w.stamps.stampWritten(e)
	return nil
}

// moveStaged gives the staged file of b.entries[i] its name.
func (w *writer) moveStaged(b *blob, i int) error {
	e := b.entries[i]
	f, err := w.staging.open(b, i)
	if err != nil {
		return err
	}
	if err := errors.Join(w.perms.apply(f, e), f.Close()); err != nil {
		return err
	}
	dir, _, err := w.tree.cursor.parent(e.Path, w.mkdir)
	if err != nil {
		return err
	}
	err = w.takePlace(dir, e.Path, func() error { return w.tree.root.Rename(w.staging.name(b, i), w.tree.cursor.detour.apply(e.Path)) })
	if err == nil && !b.moved { // Deleting the source will change the inode.
		w.stamps.stampWritten(e)
	}
	if !errors.Is(err, errOtherDevice) {
		return err
	}
	// The volume has no staging directory, or has inner boundaries, as with project quotas.
	if f, err = w.staging.open(b, i); err != nil {
		return err
	}
	defer f.Close()
	if err := w.place(e, f); err != nil {
		return err
	}
	return w.tree.root.Remove(w.staging.name(b, i))
}

// takePlace calls op, which may destroy what is at p, unless that has appeared or changed since
// Prepare. dir is the parent of p.
func (w *writer) takePlace(dir *os.Root, p string, op func() error) error {
	testHookStep()
	o := w.plan.replace[p]
	name := w.tree.cursor.name(p)
	switch info, err := dir.Lstat(name); {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return err
	case o == nil || o.gone || !o.expendable(info):
		return &ConflictError{Paths: []string{p}}
	case info.IsDir():
		if err := dir.Remove(name); err != nil { // It is not empty.
			return err
		}
	}
	err := op()
	if err == nil && o != nil && p != w.tree.cursor.detour.from {
		o.gone = true
	}
	return err
}

func (w *writer) mkdir(parent *os.Root, p string) error {
	name := w.tree.cursor.name(p)
	return w.takePlace(parent, p, func() error {
		if w.plan.replace[p] != nil {
			parent.Remove(name) // If this fails, so does Mkdir.
		}
		mask := w.perms.mask(p)
		if w.readOnly.byPath[p] == unlocked {
			mask |= anyWrite &^ ownerWrite
		}
		return parent.Mkdir(name, 0o777&^mask)
	})
}

// createAll carries out steps. Their files must be staged.
func (w *writer) createAll(steps iter.Seq[step]) error {
	for s := range steps {
		if err := w.report.skip(s.Path, w.create(s)); err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) create(s step) error {
	switch {
	case s.blob != nil:
		return w.moveStaged(s.blob, s.index)
	case s.Kind == Dir:
		_, err := w.tree.cursor.enter(s.Path, w.mkdir)
		return err
	}
	return w.place(s.Entry, strings.NewReader(""))
}

func (w *writer) deleteAll(occupants []*occupant) error {
	for _, o := range occupants {
		if err := w.report.skip(o.path, w.delete(o)); err != nil {
			return err
		}
	}
	return nil
}

// delete removes o, if it is still expendable.
func (w *writer) delete(o *occupant) error {
	testHookStep()
	if o.mode.IsDir() {
		w.tree.cursor.truncate(0) // It may hold the directory open.
	}
	dir, name, err := w.tree.cursor.parent(o.path, nil)
	var info fs.FileInfo
	if err == nil {
		info, err = dir.Lstat(name)
	}
	if err == nil && !o.expendable(info) {
		return &ConflictError{Paths: []string{o.path}, Edited: []string{o.path}}
	}
	if err == nil {
		err = dir.Remove(name)
	}
	switch {
	case errors.Is(err, fs.ErrExist): // The user has put something into the directory.
		w.report.Leftovers = append(w.report.Leftovers, w.tree.cursor.detour.apply(o.path))
		return nil
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("cannot delete it: %w", err)
	case !o.mode.IsDir() && w.plan.replace[o.path] == nil:
		w.report.Deleted++
	}
	o.gone = true
	return nil
}
