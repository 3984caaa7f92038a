package folder

import (
	"encoding/hex"
	"errors"
	"io"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/space"
)

// siblingName returns the name of e's temporary file in its own directory.
func (e *Entry) siblingName() string { return siblingName([8]byte(e.SHA256[:])) }

func siblingName(id [8]byte) string { return staging + "-" + hex.EncodeToString(id[:]) }

func isSiblingName(name string) bool {
	suffix, ok := strings.CutPrefix(name, staging+"-")
	return ok && len(suffix) == 16 && strings.Trim(suffix, "0123456789abcdef") == ""
}

// writeNew writes a temporary file for e. It never has more permissions than e gets.
func (t *Target) writeNew(dir *os.Root, name string, e *Entry, content io.Reader) error {
	testHookStep()
	perm := t.perm(e)
	inherits := t.replace[e.Path] != nil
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
		if err := t.setPerm(f, e); err != nil {
			return err
		}
	}
	if err := t.copy(io.NewOffsetWriter(space.SparseWriter{File: f}, 0), content); err != nil {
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
func (t *Target) place(e *Entry, content io.Reader) error {
	dir, name, err := t.cursor.parent(e.Path, t.mkdir)
	if err != nil {
		return err
	}
	temp := e.siblingName()
	if e.Kind == Link {
		err = symlink(dir, e.Target, temp)
	} else {
		err = t.writeNew(dir, temp, e, content)
	}
	if err == nil {
		err = t.takePlace(dir, e.Path, func() error { return dir.Rename(temp, name) })
	}
	if err != nil {
		dir.Remove(temp)
		return err
	}
	t.stampWritten(e)
	return nil
}

// moveStaged gives the staged file of b.entries[i] its name.
func (t *Target) moveStaged(b *blob, i int) error {
	e := b.entries[i]
	f, err := t.openStaged(b, i)
	if err != nil {
		return err
	}
	if err := errors.Join(t.setPerm(f, e), f.Close()); err != nil {
		return err
	}
	dir, _, err := t.cursor.parent(e.Path, t.mkdir)
	if err != nil {
		return err
	}
	err = t.takePlace(dir, e.Path, func() error { return t.root.Rename(t.stagedName(b, i), t.cursor.detour.apply(e.Path)) })
	if err == nil && !b.moved { // Deleting the source will change the inode.
		t.stampWritten(e)
	}
	if !errors.Is(err, syscall.EXDEV) {
		return err
	}
	// The volume has no staging directory, or has inner boundaries, as with project quotas.
	if f, err = t.openStaged(b, i); err != nil {
		return err
	}
	defer f.Close()
	if err := t.place(e, f); err != nil {
		return err
	}
	return t.root.Remove(t.stagedName(b, i))
}

// takePlace calls op, which may destroy what is at p, unless that has appeared or changed since
// Prepare. dir is the parent of p.
func (t *Target) takePlace(dir *os.Root, p string, op func() error) error {
	testHookStep()
	o := t.replace[p]
	name := t.cursor.name(p)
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
	if err == nil && o != nil && p != t.cursor.detour.from {
		o.gone = true
	}
	return err
}

func (t *Target) mkdir(parent *os.Root, p string) error {
	name := t.cursor.name(p)
	return t.takePlace(parent, p, func() error {
		if t.replace[p] != nil {
			parent.Remove(name) // If this fails, so does Mkdir.
		}
		mask := t.mask(p)
		if t.readOnly.byPath[p] == unlocked {
			mask |= anyWrite &^ ownerWrite
		}
		return parent.Mkdir(name, 0o777&^mask)
	})
}

// createAll carries out steps. Their files must be staged.
func (t *Target) createAll(steps iter.Seq[step]) error {
	for s := range steps {
		if err := t.skip(s.Path, t.create(s)); err != nil {
			return err
		}
	}
	return nil
}

func (t *Target) create(s step) error {
	switch {
	case s.blob != nil:
		return t.moveStaged(s.blob, s.index)
	case s.Kind == Dir:
		_, err := t.cursor.enter(s.Path, t.mkdir)
		return err
	}
	return t.place(s.Entry, strings.NewReader(""))
}
