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

// A modeChange gives an existing path another mode.
type modeChange struct {
	path     string
	from, to fs.FileMode
}

// mask returns the permissions that the new file or directory p must not have.
func (t *Target) mask(p string) fs.FileMode {
	mask := t.hints.Mask(p)
	for p != "" {
		p, _ = split(p)
		mask |= t.withheld[p]
	}
	return mask
}

// granted returns the permissions of the group and of others that the umask and all servers allow
// for e, which has the given mask.
func (t *Target) granted(e *Entry, mask fs.FileMode) fs.FileMode {
	if !hasExecutableBit || len(t.version.Modes) == 0 {
		return 0
	}
	if e.Kind == File && !e.Executable {
		mask |= 0o011
	}
	return maskable &^ mask &^ t.options.Umask
}

// readOnlyMask returns the permissions that e, which has the given mode, must not gain because it
// is read-only.
func (t *Target) readOnlyMask(e *Entry, mode fs.FileMode) fs.FileMode {
	if mode&ownerWrite == 0 || (e.Kind == Dir && t.readOnly.byPath[e.Path] != 0) {
		return anyWrite
	}
	return 0
}

// access returns the permissions with which the group and others can read e.
func (e *Entry) access() fs.FileMode {
	if e.Kind == File {
		return fileAccess
	}
	return dirAccess
}

// privateAtSource reports whether the hints of a file or of its parents restrict who may read it.
// The top directory does not count, because it also holds the staging directory.
func (t *Target) privateAtSource(e *Entry) bool {
	for p, _ := split(e.Path); p != ""; p, _ = split(p) {
		if t.hints.Mask(p)&dirAccess != 0 {
			return true
		}
	}
	return t.mask(e.Path)&fileAccess != 0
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

// predecessor returns the file whose permissions the new file e inherits, or nil.
func (t *Target) predecessor(e *Entry) *occupant {
	if o := t.replace[e.Path]; o != nil && o.mode.IsRegular() {
		return o
	}
	if b := t.bySum[e.SHA256]; b != nil && b.moved {
		return b.source
	}
	return nil
}

// perm returns the permissions of the new file e. Its owner can always read it.
func (t *Target) perm(e *Entry) fs.FileMode {
	perm := 0o777 &^ t.volumes.of(e.Path).umask
	mask := t.mask(e.Path)
	o := t.predecessor(e)
	if o != nil {
		perm = o.mode.Perm() | 0o400
	}
	if (o == nil || o.path != e.Path) && t.readOnly.holds(e.Path) {
		perm &^= anyWrite
	}
	if o != nil && t.options.Perms {
		perm |= t.granted(e, mask) &^ t.readOnlyMask(e, perm)
	}
	if o != nil && o.path == e.Path && o.equals(*e) && t.hints.Disputed(e.Path) {
		mask = 0 // The file is unchanged, and is only separated from its other names.
	}
	return withExecutable(perm, e.Executable) &^ mask
}

// setPerm gives f the permissions of the new file e. Inherited permissions are meant for the group
// of the old file, so any other group gets no more than everybody.
func (t *Target) setPerm(f *os.File, e *Entry) error {
	perm := t.perm(e)
	if o := t.replace[e.Path]; o != nil && o.mode.IsRegular() && !t.inheritOwner(f, e, o) {
		perm = withoutGroup(perm)
	}
	return t.volumes.of(e.Path).chmod(f, perm)
}

// inheritOwner gives f the user and the group of o, or warns. It reports whether f has the group.
// Another user must not obtain a private file by putting something in its way.
func (t *Target) inheritOwner(f *os.File, e *Entry, o *occupant) bool {
	var user, group bool
	if !o.forced || o.owner.isUser() || !t.privateAtSource(e) || t.volumes.of(e.Path).modeless {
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

// probeModes finds out whether v has modes, and its umask, which a default ACL overrides.
func (t *Target) probeModes(v *volume, dir *os.Root) error {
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
	v.umask = 0o777 &^ info.Mode()
	f.Chmod(0o600) // Some file systems refuse, and others ignore it.
	if info, err = f.Stat(); err != nil {
		return err
	}
	v.modeless = info.Mode().Perm() != 0o600
	if v.modeless && t.private && info.Mode()&fileAccess != 0 {
		t.warn("some files are private, but the file system of %s has no modes to protect them", t.osPath(v.dir))
	}
	return nil
}

// chmod sets the mode of f, if the file system has modes.
func (v *volume) chmod(f *os.File, mode fs.FileMode) error {
	if v.modeless {
		return nil
	}
	if err := f.Chmod(mode); !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	return nil
}

// tightenModes removes permissions as planned. A directory that stays open would expose the files
// to come, so that is a fatal error.
func (t *Target) tightenModes() error {
	for _, m := range t.chmods {
		err := t.changeMode(modeChange{m.path, m.from, m.from & m.to})
		if err != nil && m.to.IsDir() {
			return fmt.Errorf("cannot make %q private: %w", path.Clean(m.path), err)
		}
		if err := t.skip(m.path, err); err != nil {
			return err
		}
	}
	return nil
}

// loosenModes adds permissions as planned. It comes last, so as not to expose the old version.
func (t *Target) loosenModes() error {
	for _, m := range t.chmods {
		if err := t.skip(m.path, t.changeMode(modeChange{m.path, m.from & m.to, m.to})); err != nil {
			return err
		}
	}
	return nil
}

func (t *Target) changeMode(m modeChange) error {
	if m.from == m.to {
		return nil
	}
	if m.to.IsDir() && t.readOnly.byPath[m.path] == unlocked {
		m.to |= ownerWrite
	}
	testHookStep()
	return t.restamp(m.path, func() error { return t.setMode(m.path, m.to) })
}

func (t *Target) setMode(p string, mode fs.FileMode) error {
	open := t.open
	if mode.IsDir() {
		open = t.openDir
	}
	f, err := open(p)
	if err != nil {
		return err
	}
	defer f.Close()
	return t.volumes.of(p).chmod(f, mode)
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
		if topMatch(p, t.excludes) != "" {
			continue
		}
		o, err := t.examine(path.Clean(p))
		if failed[p] || err != nil || o.modTime.Equal(want) || (!o.mode.IsDir() && (o.linked || !o.mode.IsRegular())) {
			continue
		}
		err = t.restamp(o.path, func() error { return t.root.Chtimes(o.path, time.Time{}, want) })
		if err := t.skip(o.path, err); err != nil {
			return err
		}
	}
	return nil
}

// octal formats the permissions in mode, and the setuid and setgid bits of a file.
func octal(mode fs.FileMode) string {
	bits := mode.Perm()
	if mode.IsRegular() && mode&fs.ModeSetuid != 0 {
		bits |= 0o4000
	}
	if mode.IsRegular() && mode&fs.ModeSetgid != 0 {
		bits |= 0o2000
	}
	return fmt.Sprintf("%03o", bits)
}
