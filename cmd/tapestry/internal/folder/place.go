package folder

import (
	"encoding/hex"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/space"
)

// siblingName returns the name of e's temporary file in its own directory.
func (e *Entry) siblingName() string { return staging + "-" + hex.EncodeToString(e.SHA256[:8]) }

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

// place creates a file or link beside e and renames it. Neither step resolves e's parents again.
func (t *Target) place(e *Entry, content io.Reader) error {
	dir, name, err := t.cursor.parent(e.Path, t.mkdir)
	if err != nil {
		return err
	}
	temp := e.siblingName()
	if e.Kind == Link {
		err = dir.Symlink(filepath.FromSlash(e.Target), temp)
	} else {
		err = t.writeNew(dir, temp, e, content)
	}
	if err == nil {
		err = t.takePlace(dir, e.Path, func() error { return dir.Rename(temp, name) })
	}
	if err != nil {
		dir.Remove(temp)
	}
	return err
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
	err = t.takePlace(dir, e.Path, func() error { return t.root.Rename(b.stagedName(i), e.Path) })
	if !errors.Is(err, syscall.EXDEV) {
		return err
	}
	// There is a mount point on the path.
	if f, err = t.openStaged(b, i); err != nil {
		return err
	}
	defer f.Close()
	if err := t.place(e, f); err != nil {
		return err
	}
	return t.root.Remove(b.stagedName(i))
}

// takePlace calls op, which may destroy what is at p, unless that has appeared or changed since
// Prepare. dir is the parent of p.
func (t *Target) takePlace(dir *os.Root, p string, op func() error) error {
	testHookStep()
	o := t.replace[p]
	_, name := split(p)
	switch info, err := dir.Lstat(name); {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return err
	case o == nil || o.gone || !o.forced && !o.unchanged(info):
		return &ConflictError{Paths: []string{p}}
	case info.IsDir():
		if err := dir.Remove(name); err != nil { // It is not empty.
			return err
		}
	}
	err := op()
	if err == nil && o != nil {
		o.gone = true
	}
	return err
}

func (t *Target) mkdir(parent *os.Root, p string) error {
	_, name := split(p)
	return t.takePlace(parent, p, func() error {
		if t.replace[p] != nil {
			parent.Remove(name) // If this fails, so does Mkdir.
		}
		return parent.Mkdir(name, 0o777&^t.hints.Mask(p))
	})
}

// createOthers creates the empty files and directories, and then the links.
func (t *Target) createOthers() error {
	for _, kind := range []Kind{Dir, File, Link} {
		for _, e := range t.others {
			if e.Kind != kind {
				continue
			}
			if err := t.skip(e.Path, t.createOther(e)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (t *Target) createOther(e *Entry) error {
	if e.Kind == Dir {
		_, err := t.cursor.enter(e.Path, t.mkdir)
		return err
	}
	return t.place(e, strings.NewReader(""))
}
