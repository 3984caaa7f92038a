package folder

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/space"
)

// A Target is a directory in which a manifest is being restored. It never writes outside that
// directory or through a symbolic link, and a file appears under its name only when it is complete.
//
// Root and TempName are safe for concurrent use. The other methods are not.
type Target struct {
	root     *os.Root
	canceled func() error // the Err method of Prepare's context
	cursor   cursor
	umask    fs.FileMode
	files    []*Entry        // the non-empty files that Prepare found missing, in canonical order
	done     []bool          // done[i] reports whether files[i] has been written
	bySum    []int32         // indexes of files, ordered by digest and then by path
	others   []*Entry        // missing empty files, directories and links
	replace  map[string]bool // paths whose present content may be replaced
}

func (t *Target) index() {
	t.done, t.bySum = make([]bool, len(t.files)), make([]int32, len(t.files))
	for i := range t.bySum {
		t.bySum[i] = int32(i)
	}
	slices.SortFunc(t.bySum, func(a, b int32) int {
		if c := compareDigests(t.files[a], t.files[b]); c != 0 {
			return c
		}
		return int(a - b)
	})
}

// pending returns the indexes of the missing files that have the digest of e.
func (t *Target) pending(e *Entry) []int32 {
	at, _ := slices.BinarySearchFunc(t.bySum, e, func(i int32, e *Entry) int {
		return compareDigests(t.files[i], e)
	})
	var found []int32
	for _, i := range t.bySum[at:] {
		if t.files[i].SHA256 != e.SHA256 {
			break
		}
		if !t.done[i] {
			found = append(found, i)
		}
	}
	return found
}

// Missing returns the files that must still be fetched, in canonical order: one for each distinct
// SHA256, and none of size 0.
func (t *Target) Missing() []Entry {
	var firsts []int32
	for _, i := range t.bySum {
		n := len(firsts)
		if !t.done[i] && (n == 0 || t.files[firsts[n-1]].SHA256 != t.files[i].SHA256) {
			firsts = append(firsts, i)
		}
	}
	slices.Sort(firsts)
	missing := make([]Entry, len(firsts))
	for n, i := range firsts {
		missing[n] = *t.files[i]
	}
	return missing
}

// Growth returns how many more bytes the directory holds once the missing files are written. It
// subtracts the files that they replace, and what an earlier run has downloaded.
func (t *Target) Growth() (bytes int64) {
	for i, e := range t.files {
		if t.done[i] {
			continue
		}
		if bytes += e.Size; t.replace[e.Path] {
			bytes -= t.allocated(e.Path)
		}
	}
	staged, _ := fs.ReadDir(t.root.FS(), staging)
	for _, d := range staged {
		bytes -= t.allocated(staging + "/" + d.Name())
	}
	return bytes
}

func (t *Target) allocated(p string) int64 {
	info, err := t.root.Lstat(p)
	if err != nil {
		return 0
	}
	return space.Allocated(info)
}

// Root returns the directory. [Target.Close] closes it.
func (t *Target) Root() *os.Root { return t.root }

// TempName returns the name, relative to [Target.Root], at which the caller writes e before it
// calls [Target.Commit]. The name is in the staging directory and depends only on e.SHA256, so a
// later run can resume. The caller may keep other regular files whose names begin with it.
func (t *Target) TempName(e Entry) string {
	return staging + "/" + hex.EncodeToString(e.SHA256[:])
}

// Write stores data, which the caller has verified, at every missing path that has e's SHA256.
func (t *Target) Write(e Entry, data []byte) error {
	for _, i := range t.pending(&e) {
		file := t.files[i]
		if int64(len(data)) != file.Size {
			return fmt.Errorf("%q: got %d bytes, want %d", file.Path, len(data), file.Size)
		}
		if err := t.place(file, bytes.NewReader(data)); err != nil {
			return fmt.Errorf("%q: %w", file.Path, err)
		}
		t.done[i] = true
	}
	return nil
}

// Commit moves the file at [Target.TempName], which the caller has verified and closed, to e.Path,
// and copies it to the other missing paths that have the same SHA256.
func (t *Target) Commit(e Entry) error {
	pending := t.pending(&e)
	if len(pending) == 0 {
		return nil
	}
	// The move comes last, so that an interruption does not lose the download.
	for n, i := range slices.Backward(pending) {
		store := t.copyStaged
		if n == 0 {
			store = t.moveStaged
		}
		if err := store(t.files[i]); err != nil {
			return fmt.Errorf("%q: %w", t.files[i].Path, err)
		}
		t.done[i] = true
	}
	return nil
}

func (t *Target) openStaged(e *Entry) (*os.File, error) {
	f, info, err := openRegular(t.root, t.TempName(*e))
	if err == nil && info.Size() != e.Size {
		f.Close()
		return nil, fmt.Errorf("got %d bytes, want %d", info.Size(), e.Size)
	}
	return f, err
}

func (t *Target) copyStaged(e *Entry) error {
	f, err := t.openStaged(e)
	if err != nil {
		return err
	}
	defer f.Close()
	return t.place(e, f)
}

func (t *Target) moveStaged(e *Entry) error {
	f, err := t.openStaged(e)
	if err != nil {
		return err
	}
	perm, ok := t.formerPerm(e)
	if !ok {
		perm = e.perm() &^ t.umask
	}
	if err := errors.Join(chmod(f, perm), f.Close()); err != nil {
		return err
	}
	parent, _ := split(e.Path)
	dir, err := t.cursor.enter(parent, t.mkdir)
	if err != nil {
		return err
	}
	dir.Remove(e.siblingName()) // left by a killed process, if it exists
	if err := t.vacate(dir, e.Path); err != nil {
		return err
	}
	err = t.root.Rename(t.TempName(*e), e.Path)
	if errors.Is(err, syscall.EXDEV) { // there is a mount point on the path
		if err = t.copyStaged(e); err == nil {
			err = t.root.Remove(t.TempName(*e))
		}
	}
	return err
}

// perm returns the mode of a new file, before the umask is applied.
func (e *Entry) perm() fs.FileMode {
	if e.Executable {
		return 0o777
	}
	return 0o666
}

// formerPerm returns the permissions of the regular file that e replaces, with e's executable bit.
func (t *Target) formerPerm(e *Entry) (perm fs.FileMode, ok bool) {
	if !t.replace[e.Path] {
		return 0, false
	}
	info, err := t.root.Lstat(e.Path)
	if err != nil || !info.Mode().IsRegular() {
		return 0, false
	}
	if perm = info.Mode().Perm() &^ 0o111; e.Executable {
		perm |= perm&0o444>>2 | 0o100
	}
	return perm, true
}

// siblingName returns the name of e's temporary file in its own directory. It is deterministic, so
// the next run removes what a killed process left.
func (e *Entry) siblingName() string { return staging + "-" + hex.EncodeToString(e.SHA256[:8]) }

// place writes a temporary file beside e and renames it. Neither step resolves e's parents again.
func (t *Target) place(e *Entry, content io.Reader) error {
	if err := t.canceled(); err != nil { // One download may stand for very many files.
		return err
	}
	parent, name := split(e.Path)
	dir, err := t.cursor.enter(parent, t.mkdir)
	if err != nil {
		return err
	}
	temp := e.siblingName()
	f, err := createNew(dir, temp, e.perm())
	if err != nil {
		return err
	}
	if perm, ok := t.formerPerm(e); ok {
		err = chmod(f, perm)
	}
	if err == nil {
		_, err = io.Copy(f, content)
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = t.vacate(dir, e.Path)
	}
	if err == nil {
		err = dir.Rename(temp, name)
	}
	if err != nil {
		dir.Remove(temp)
	}
	return err
}

// vacate checks that a file may be renamed to p, whose parent is dir. It fails if something has
// appeared there since Prepare, even with force.
func (t *Target) vacate(dir *os.Root, p string) error {
	_, name := split(p)
	switch info, err := dir.Lstat(name); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case !t.replace[p]:
		return &ConflictError{Paths: []string{p}}
	case info.IsDir():
		return dir.Remove(name) // fails unless it is empty
	}
	return nil
}

// create calls op to create p, whose parent is dir, after removing what force may replace.
func (t *Target) create(dir *os.Root, p string, op func(name string) error) error {
	_, name := split(p)
	if t.replace[p] {
		if err := dir.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		delete(t.replace, p)
	}
	err := op(name)
	if errors.Is(err, fs.ErrExist) {
		return &ConflictError{Paths: []string{p}}
	}
	return err
}

func (t *Target) mkdir(parent *os.Root, p string) error {
	return t.create(parent, p, func(name string) error { return parent.Mkdir(name, 0o777) })
}

// Finish creates the empty files and directories, and then the links. It removes the staging
// directory if no file is missing.
func (t *Target) Finish() error {
	for _, links := range []bool{false, true} {
		for i, e := range t.others {
			if e == nil || (e.Kind == Link) != links {
				continue
			}
			if err := t.createOther(e); err != nil {
				return fmt.Errorf("%q: %w", e.Path, err)
			}
			t.others[i] = nil
		}
	}
	if slices.Contains(t.done, false) {
		return nil
	}
	t.cursor.truncate(0)
	if _, err := t.root.Lstat(staging); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return t.root.RemoveAll(staging)
}

func (t *Target) createOther(e *Entry) error {
	if e.Kind == Dir {
		_, err := t.cursor.enter(e.Path, t.mkdir)
		return err
	}
	parent, _ := split(e.Path)
	dir, err := t.cursor.enter(parent, t.mkdir)
	if err != nil {
		return err
	}
	return t.create(dir, e.Path, func(name string) error {
		if e.Kind == Link {
			return dir.Symlink(filepath.FromSlash(e.Target), name)
		}
		f, err := dir.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, e.perm())
		if err != nil {
			return err
		}
		return f.Close()
	})
}

// Close releases the directory. The staging directory stays for a later run, unless it is empty.
func (t *Target) Close() error {
	t.cursor.truncate(0)
	if info, err := t.root.Lstat(staging); err == nil && info.IsDir() {
		t.root.Remove(staging) // fails unless it is empty
	}
	return t.root.Close()
}
