package folder

import (
	"fmt"
	"io/fs"
	"os"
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

// permissions decides the permissions and the owners of new files and directories.
type permissions struct {
	tree     *tree
	plan     *plan
	readOnly *readOnlyDirs
	report   *reporter
	hints    *Hints
	hasModes bool        // the version has hints for modes
	enforce  bool        // Options.Perms
	umask    fs.FileMode // Options.Umask

	withheld  map[string]fs.FileMode // by directory; see withhold
	ownerLost bool                   // a replaced file could not keep its user or group
}

// mask returns the permissions that the new file or directory p must not have.
func (ps *permissions) mask(p string) fs.FileMode {
	mask := ps.hints.Mask(p)
	for p != "" {
		p, _ = split(p)
		mask |= ps.withheld[p]
	}
	return mask
}

// withhold protects new content in the directory o, if that may stay open to users whom some server
// keeps out. The top does so if it has other uses.
func (ps *permissions) withhold(o *occupant) {
	if search := o.mode & ps.hints.Mask(o.path) & 0o011; search != 0 && (o.path == "" || ps.hints.Disputed(o.path)) {
		ps.withheld[o.path] = search | search<<1 | search<<2
	}
}

// granted returns the permissions of the group and of others that the umask and all servers allow
// for e, which has the given mask.
func (ps *permissions) granted(e *Entry, mask fs.FileMode) fs.FileMode {
	if !hasExecutableBit || !ps.hasModes {
		return 0
	}
	if e.Kind == File && !e.Executable {
		mask |= 0o011
	}
	return maskable &^ mask &^ ps.umask
}

// readOnlyMask returns the permissions that e, which has the given mode, must not gain because it
// is read-only.
func (ps *permissions) readOnlyMask(e *Entry, mode fs.FileMode) fs.FileMode {
	if mode&ownerWrite == 0 || (e.Kind == Dir && ps.readOnly.byPath[e.Path] != 0) {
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
func (ps *permissions) privateAtSource(e *Entry) bool {
	for p, _ := split(e.Path); p != ""; p, _ = split(p) {
		if ps.hints.Mask(p)&dirAccess != 0 {
			return true
		}
	}
	return ps.mask(e.Path)&fileAccess != 0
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

// ofFile returns the permissions of the new file e. Its owner can always read it.
func (ps *permissions) ofFile(e *Entry) fs.FileMode {
	perm := 0o777 &^ ps.tree.volumes.of(e.Path).umask
	mask := ps.mask(e.Path)
	o := ps.plan.predecessor(e)
	if o != nil {
		perm = o.mode.Perm() | 0o400
	}
	if (o == nil || o.path != e.Path) && ps.readOnly.holds(e.Path) {
		perm &^= anyWrite
	}
	if o != nil && ps.enforce {
		perm |= ps.granted(e, mask) &^ ps.readOnlyMask(e, perm)
	}
	if o != nil && o.path == e.Path && o.equals(*e) && ps.hints.Disputed(e.Path) {
		mask = 0 // The file is unchanged, and is only separated from its other names.
	}
	return withExecutable(perm, e.Executable) &^ mask
}

// apply gives f the permissions of the new file e. Inherited permissions are meant for the group
// of the old file, so any other group gets no more than everybody.
func (ps *permissions) apply(f *os.File, e *Entry) error {
	perm := ps.ofFile(e)
	if o := ps.plan.replace[e.Path]; o != nil && o.mode.IsRegular() && !ps.inheritOwner(f, e, o) {
		perm = withoutGroup(perm)
	}
	return ps.tree.volumes.of(e.Path).chmod(f, perm)
}

// inheritOwner gives f the user and the group of o, or warns. It reports whether f has the group.
// Another user must not obtain a private file by putting something in its way.
func (ps *permissions) inheritOwner(f *os.File, e *Entry, o *occupant) bool {
	var user, group bool
	if !o.forced || o.owner.isUser() || !ps.privateAtSource(e) || ps.tree.volumes.of(e.Path).modeless {
		user, group = o.owner.passTo(f)
	}
	if !(user && group) && !ps.ownerLost {
		ps.ownerLost = true
		ps.report.warn("some replaced files cannot keep their owner or group, who may lose access; the first is %q", e.Path)
	}
	return group
}

// withoutGroup removes the permissions of the group that others lack.
func withoutGroup(perm fs.FileMode) fs.FileMode { return perm & (0o707 | perm<<3) }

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
