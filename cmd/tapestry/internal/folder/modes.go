package folder

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"time"
)

// The permissions with which the group and others can read a file or a directory.
const (
	fileAccess = 0o044
	dirAccess  = 0o055
)

// A modeChange corrects the mode of a directory, or of a file that has the right content.
type modeChange struct {
	path string
	mode fs.FileMode
}

// privateAtSource reports whether the hints of a file or of its parents restrict who may read it.
// The top directory does not count, because it also holds the staging directory.
func (t *Target) privateAtSource(e *Entry) bool {
	for p, _ := split(e.Path); p != ""; p, _ = split(p) {
		if t.hints.Mask(p)&dirAccess != 0 {
			return true
		}
	}
	return t.hints.Mask(e.Path)&fileAccess != 0
}

func withExecutable(mode fs.FileMode, executable bool) fs.FileMode {
	switch {
	case executable == (mode&0o100 != 0):
		return mode
	case executable:
		return mode.Perm() | 0o100 | mode&0o444>>2
	}
	return mode.Perm() &^ 0o111
}

// perm returns the permissions of the new file e. It inherits those of a file that it replaces, but
// its owner can always read it.
func (t *Target) perm(e *Entry) fs.FileMode {
	perm := 0o666 &^ t.umask
	if e.Executable {
		perm = 0o777 &^ t.umask
	}
	if o := t.replace[e.Path]; o != nil && o.mode.IsRegular() {
		perm = o.mode.Perm() | 0o400
	} else if b := t.bySum[e.SHA256]; b != nil && b.moved {
		perm = b.source.mode.Perm()
	}
	return withExecutable(perm, e.Executable) &^ t.hints.Mask(e.Path)
}

// setPerm gives f the permissions of the new file e. Inherited permissions are meant for the group
// of the old file, so any other group gets no more than everybody.
func (t *Target) setPerm(f *os.File, e *Entry) error {
	perm := t.perm(e)
	if o := t.replace[e.Path]; o != nil && o.mode.IsRegular() && !t.inheritOwner(f, e, o) {
		perm = withoutGroup(perm)
	}
	return t.chmod(f, perm)
}

// inheritOwner gives f the user and the group of o, or warns. It reports whether f has the group.
// Another user must not obtain a private file by putting something in its way.
func (t *Target) inheritOwner(f *os.File, e *Entry, o *occupant) bool {
	var user, group bool
	if !o.forced || o.owner.isUser() || !t.privateAtSource(e) || t.modeless {
		user, group = o.owner.passTo(f)
	}
	if !(user && group) && !t.ownerLost {
		t.ownerLost = true
		t.warn("some replaced files cannot keep their owner or group, who may lose access; the first is %q", e.Path)
	}
	return group
}

// withoutGroup removes the permissions of the group that others lack.
func withoutGroup(perm fs.FileMode) fs.FileMode { return perm & (0o707 | perm<<3) }

// fixedMode returns the mode for o, which has the content of e. A hint applies only if o has more
// readers than its source, so that a copy can be made writable for a group.
func (t *Target) fixedMode(o *occupant, e *Entry) fs.FileMode {
	if !hasExecutableBit {
		return o.mode
	}
	mode := o.mode
	access := fs.FileMode(dirAccess)
	if e.Kind == File {
		mode = withExecutable(mode, e.Executable)
		access = fileAccess
	}
	if mask := t.hints.Mask(e.Path); mode != o.mode || mode&mask&access != 0 {
		return mode &^ mask
	}
	return mode
}

func (c *comparison) planMode(o *occupant, e *Entry) {
	if mode := c.fixedMode(o, e); mode != o.mode {
		c.chmods = append(c.chmods, modeChange{o.path, mode})
	}
}

// planTopMode restricts the target like its source, unless it has other uses.
func (c *comparison) planTopMode() error {
	info, err := c.root.Stat(".")
	if err != nil {
		return err
	}
	o := newOccupant("", info)
	top := &Entry{Kind: Dir}
	switch {
	case c.fixedMode(o, top) == o.mode:
	case len(c.foreign) == 0 && o.mode&fs.ModeSticky == 0 && o.owner.isUser():
		c.planMode(o, top)
		c.private = true
	default:
		c.warn("the folder is private at its source, but %s keeps its mode, because it has other content or users", c.root.Name())
	}
	return nil
}

// probeModes finds out the umask, and whether the file system has modes. The umask system call
// cannot read the mask without changing it for all goroutines.
func (t *Target) probeModes(dir *os.Root) error {
	const name = "umask"
	f, err := createNew(dir, name, 0o777)
	if err != nil {
		return err
	}
	defer dir.Remove(name)
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	t.umask = 0o777 &^ info.Mode()
	f.Chmod(0o600) // Some file systems refuse, and others ignore it.
	if info, err = f.Stat(); err != nil {
		return err
	}
	t.modeless = info.Mode().Perm() != 0o600
	if t.modeless && t.private && info.Mode()&fileAccess != 0 {
		t.warn("some files are private, but the file system of %s has no modes to protect them", t.root.Name())
	}
	return nil
}

// chmod sets the mode of f, if the file system has modes.
func (t *Target) chmod(f *os.File, mode fs.FileMode) error {
	if t.modeless {
		return nil
	}
	if err := f.Chmod(mode); !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	return nil
}

// fixModes applies the planned modes. A directory that stays open would expose the files to come,
// so that is a fatal error.
func (t *Target) fixModes() error {
	for _, m := range t.chmods {
		testHookStep()
		err := t.fixMode(m)
		if err != nil && m.mode.IsDir() {
			return fmt.Errorf("cannot make %q private: %w", path.Clean(m.path), err)
		}
		if err := t.skip(m.path, err); err != nil {
			return err
		}
	}
	return nil
}

func (t *Target) fixMode(m modeChange) error {
	open := t.open
	if m.mode.IsDir() {
		open = t.openDir
	}
	f, err := open(m.path)
	if err != nil {
		return err
	}
	defer f.Close()
	return t.chmod(f, m.mode)
}

// restoreTimes sets the modification times of all files and directories.
func (t *Target) restoreTimes() error {
	failed := make(map[string]bool)
	for _, f := range t.report.Failed {
		failed[f.Path] = true
	}
	for _, p := range t.hints.Paths() {
		want, ok := t.hints.ModTime(p)
		if !ok {
			t.warn("no server provides modification times; the source must share the folder with a newer release")
			return nil
		}
		o, err := t.examine(path.Clean(p))
		if failed[p] || err != nil || o.modTime.Equal(want) || !o.mode.IsDir() && (o.linked || !o.mode.IsRegular()) {
			continue
		}
		if err := t.skip(o.path, t.root.Chtimes(o.path, time.Time{}, want)); err != nil {
			return err
		}
	}
	return nil
}
