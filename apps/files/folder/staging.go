package folder

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
)

// A stagingArea manages the staging directories, one for each volume, in which files wait until
// they are moved into place.
type stagingArea struct {
	tree     *tree
	plan     *plan
	readOnly *readOnlyDirs
	report   *reporter
	umask    fs.FileMode // Options.Umask
	dryRun   bool

	complete bool // nothing that is staged is needed any longer
}

// firstName returns the path at which the content of e is staged, if e is the first of its blob.
func (a *stagingArea) firstName(e *Entry) string {
	return join(a.tree.volumes.of(e.Path).staging, hex.EncodeToString(e.SHA256[:]))
}

// name returns the path at which b.entries[i] is staged.
func (a *stagingArea) name(b *blob, i int) string {
	name := a.firstName(b.entries[i])
	if i > 0 {
		name += "-" + strconv.Itoa(i)
	}
	return name
}

// blobAt returns the blob that is staged at p, or nil.
func (a *stagingArea) blobAt(p string) *blob {
	sum, err := hex.DecodeString(path.Base(p))
	if err != nil || len(sum) != 32 {
		return nil
	}
	if b := a.plan.bySum[[32]byte(sum)]; b != nil && a.name(b, 0) == p {
		return b
	}
	return nil
}

// findComplete marks the blobs that an earlier run has completed on v.
func (a *stagingArea) findComplete(v *volume) {
	names, _ := a.tree.list(v.staging)
	for _, name := range names {
		if b := a.blobAt(join(v.staging, name)); b != nil {
			e := *b.entries[0]
			o, err := a.tree.examine(a.name(b, 0))
			b.staged = err == nil && o.mayEqual(e) && a.tree.read(o) == nil && o.equals(e)
		}
	}
}

// filter removes from the staging directory, if there is one, what keep rejects.
func (a *stagingArea) filter(v *volume, keep func(*occupant) bool) error {
	names, _ := a.tree.list(v.staging)
	for _, name := range names {
		p := join(v.staging, name)
		if o, err := a.tree.examine(p); err == nil && keep(o) {
			continue
		}
		if err := a.tree.root.RemoveAll(p); err != nil {
			return err
		}
	}
	return nil
}

// unlink removes whatever would redirect writes to the staging directory.
func (a *stagingArea) unlink(v *volume) error {
	if info, err := a.tree.lstat(v.staging); err == nil && info.IsDir() && info.Mode()&ownerWrite == 0 {
		a.tree.setMode(v.staging, info.Mode()|ownerWrite) // A chmod -R has reached it. If this fails, so do the writes.
	}
	return a.filter(v, func(o *occupant) bool { return o.mode.IsRegular() && !o.linked })
}

// findVolume adds the volume that begins at the directory p, if any, and unlinks its staging
// directory. That must precede the comparison of p, in which the staged links of an earlier run
// would count as the user's. listed means that the manifest has a directory at p.
func (a *stagingArea) findVolume(p string, listed bool) error {
	v, err := a.tree.addVolume(p)
	if v == nil {
		return err
	}
	v.foreign = !listed
	if a.dryRun || v.foreign {
		return nil
	}
	return a.unlink(v)
}

// prepareVolumes creates the staging directories. A volume without missing files may be read-only.
func (a *stagingArea) prepareVolumes(mkdir func(parent *os.Root, p string) error) error {
	needed := make(map[*volume]bool)
	for s := range a.plan.steps() {
		if s.blob != nil {
			needed[a.tree.volumes.of(s.Path)] = true
		}
	}
	top := a.tree.volumes[0]
	for _, v := range slices.Backward(a.tree.volumes.own()) {
		v.umask = a.umask // in case it cannot be probed
		a.readOnly.unlock(v.dir)
		switch err := a.prepare(v, mkdir); {
		case err == nil, !needed[v]:
		case v != top && errors.Is(err, fs.ErrPermission): // Its subdirectories may be writable.
			v.staging = top.staging
			needed[top] = true
		default:
			return err
		}
	}
	return nil
}

// prepare creates the staging directory, or removes what this run cannot use from it. The
// directory is private if any file is; otherwise a daemon of another user can serve from it.
func (a *stagingArea) prepare(v *volume, mkdir func(parent *os.Root, p string) error) error {
	dir, err := a.tree.cursor.enter(v.staging, mkdir)
	if err != nil {
		return err
	}
	if err := a.probeModes(v, dir); err != nil {
		return err
	}
	if a.plan.private {
		info, err := dir.Stat(".")
		if err != nil {
			return err
		}
		if err := a.tree.setMode(v.staging, info.Mode()&^0o077); err != nil {
			return err
		}
	}
	return a.filter(v, func(o *occupant) bool {
		b := a.blobAt(o.path)
		if b == nil || !b.resumesFrom(o) {
			return false
		}
		b.allocated = o.allocated
		return true
	})
}

// probeModes finds out whether v has modes, and its umask, which a default ACL overrides.
func (a *stagingArea) probeModes(v *volume, dir *os.Root) error {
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
	if v.modeless && a.plan.private && info.Mode()&fileAccess != 0 {
		a.report.warn("some files are private, but the file system of %s has no modes to protect them", a.tree.osPath(v.dir))
	}
	return nil
}

// linkSources stages the files that have only been renamed, which takes neither time nor space.
func (a *stagingArea) linkSources() {
	for _, b := range a.plan.blobs {
		if b.moved {
			testHookStep()
			b.moved = b.source.mayEqual(*b.entries[0]) && a.tree.root.Link(b.source.path, a.name(b, 0)) == nil
			b.staged = b.moved
		}
	}
}

// open opens the staged file of b.entries[i].
func (a *stagingArea) open(b *blob, i int) (*os.File, error) {
	f, info, err := openRegular(a.tree.root, a.name(b, i))
	switch size := b.entries[i].Size; {
	case err != nil:
		return nil, err
	case b.moved && !b.source.unchanged(info):
		f.Close()
		return nil, fmt.Errorf("its source %q has changed", b.source.path)
	case info.Size() != size:
		f.Close()
		return nil, fmt.Errorf("got %d bytes, want %d", info.Size(), size)
	}
	return f, nil
}

// sync flushes the files that this update has written. Other restores do not sync small files,
// because the next one reads all files, and so finds what a power failure has damaged.
func (a *stagingArea) sync() error {
	var staged []string
	for s := range a.plan.steps() {
		if s.blob != nil && !s.blob.moved {
			staged = append(staged, a.name(s.blob, s.index))
		}
	}
	return a.tree.sync(staged)
}

// remove removes the staging directory, unless a later run may resume from it.
func (a *stagingArea) remove(v *volume) error {
	a.tree.cursor.truncate(0)
	switch info, err := a.tree.root.Lstat(v.staging); {
	case errors.Is(err, fs.ErrNotExist), err == nil && !info.IsDir():
		return nil
	case !a.complete:
		a.tree.root.Remove(v.staging) // fails unless it is empty
		return nil
	}
	return a.tree.root.RemoveAll(v.staging)
}
