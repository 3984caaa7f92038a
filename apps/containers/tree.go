package containers

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// tree is a file system below a root directory, with changes that have not been written yet. Names
// are absolute, slash-separated paths as the runtime sees them. A nil text stands for no file.
type tree struct {
	root    string
	pending map[string][]byte // by resolved name
	copies  []string          // resolved names of the pending files that preserve the text of others
	created []string          // resolved names of the directories that an installation has created
}

func newTree(root string) *tree {
	return &tree{root: filepath.Clean(cmp.Or(root, "/")), pending: map[string][]byte{}}
}

// isHost reports whether the tree is the file system that this host's processes see.
func (t *tree) isHost() bool { return t.root == "/" }

// display returns the path that the user knows a name by.
func (t *tree) display(name string) string { return filepath.Join(t.root, name) }

// osPath returns the path at which to open a name.
func (t *tree) osPath(name string) string { return t.display(t.resolve(name)) }

// maxLinks is the number of symbolic links after which a path is assumed to contain a cycle.
const maxLinks = 40

// resolve follows the symbolic links in name, including dangling ones. An absolute target is
// relative to the root, as it is for the runtime, unless it already begins with the root.
func (t *tree) resolve(name string) string {
	absRoot, _ := filepath.Abs(t.root)
	resolved, rest := "/", strings.Split(name, "/")
	for links := 0; len(rest) > 0; {
		next := path.Join(resolved, rest[0])
		rest = rest[1:]
		target, err := os.Readlink(t.display(next))
		if err != nil || links == maxLinks {
			resolved = next
			continue
		}
		links++
		if filepath.IsAbs(target) {
			resolved, target = "/", strings.TrimPrefix(target, absRoot+string(filepath.Separator))
		}
		rest = append(strings.Split(filepath.ToSlash(target), "/"), rest...)
	}
	return resolved
}

func isAbsent(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

func (t *tree) read(name string) ([]byte, error) {
	if text, ok := t.pending[t.resolve(name)]; ok {
		return text, nil
	}
	return t.readDisk(name)
}

// load reads and parses a file. A syntax error is returned with the file's name.
func (t *tree) load[T any](name string, parse func([]byte) (T, error)) (file T, _ error) {
	text, err := t.read(name)
	if err != nil {
		return file, err
	}
	file, err = parse(text)
	if err != nil {
		return file, fmt.Errorf("%s: %w", t.display(name), err)
	}
	return file, nil
}

// readDisk is like read, but ignores pending changes.
func (t *tree) readDisk(name string) ([]byte, error) {
	info, err := os.Stat(t.osPath(name))
	switch {
	case isAbsent(err):
		return nil, nil
	case err != nil:
		return nil, err
	case !info.Mode().IsRegular():
		return nil, fmt.Errorf("%s is not a regular file", t.display(name))
	}
	text, err := input.ReadBytes(t.osPath(name), input.MaxFile)
	return append([]byte{}, text...), err
}

func (t *tree) write(name string, text []byte) { t.pending[t.resolve(name)] = text }

// list returns the sorted entries of a directory, without the files whose removal is pending.
func (t *tree) list(dir string) (names []string, err error) {
	entries, err := os.ReadDir(t.osPath(dir))
	if isAbsent(err) {
		return nil, nil
	}
	for _, e := range entries {
		text, changed := t.pending[path.Join(t.resolve(dir), e.Name())]
		if (!changed || text != nil) && !strings.HasSuffix(e.Name(), tempSuffix) {
			names = append(names, e.Name())
		}
	}
	return names, err
}

func (t *tree) sameFile(a, b string) bool {
	return folder.SameFile(t.osPath(a), t.osPath(b))
}

// isDir reports whether name is a directory that remains after the pending removals.
func (t *tree) isDir(name string) bool {
	if info, err := os.Stat(t.osPath(name)); err != nil || !info.IsDir() {
		return false
	}
	if !slices.Contains(t.created, t.resolve(name)) {
		return true
	}
	entries, err := t.list(name)
	return err != nil || len(entries) > 0
}

func (t *tree) exists(name string) bool {
	_, err := os.Stat(t.osPath(name))
	return err == nil
}

// glob returns the sorted names that match a pattern. Like filepath.Glob, it ignores I/O errors.
func (t *tree) glob(pattern string) (names []string) {
	if !strings.ContainsAny(pattern, "*?[") {
		if t.exists(pattern) {
			names = []string{pattern}
		}
		return names
	}
	for _, dir := range t.glob(path.Dir(pattern)) {
		entries, _ := t.list(dir)
		for _, entry := range entries {
			if ok, _ := path.Match(path.Base(pattern), entry); ok {
				names = append(names, path.Join(dir, entry))
			}
		}
	}
	return names
}

// missingDirs returns the ancestors of a resolved name that do not exist, outermost first.
func (t *tree) missingDirs(name string) (dirs []string) {
	for dir := path.Dir(name); dir != "/" && !t.exists(dir); dir = path.Dir(dir) {
		dirs = slices.Insert(dirs, 0, dir)
	}
	return dirs
}

// tempSuffix ends the name of a file that is being written. No runtime reads such a file. The name
// is fixed, so that the next run removes what an interrupted one has left.
const tempSuffix = ".tapestry-tmp"

// store atomically replaces or removes the file with a resolved name, and reports whether it
// changed. An existing file keeps its mode and owner; a new one gets mode.
func (t *tree) store(name string, text []byte, mode fs.FileMode) (changed bool, err error) {
	file := t.display(name)
	if t.exists(name + tempSuffix) {
		if err := os.Remove(file + tempSuffix); err != nil {
			return false, err
		}
	}
	old, err := t.readDisk(name)
	if err != nil || sameText(old, text) {
		return false, err
	}
	if text == nil {
		return true, errors.Join(os.Remove(file), atomicfile.SyncDir(filepath.Dir(file)))
	}
	if err := os.MkdirAll(t.root, 0o755); err != nil {
		return false, err
	}
	for _, dir := range t.missingDirs(name) {
		// Chmod overrides the umask: rootless runtimes must be able to read the directory.
		if err := cmp.Or(os.Mkdir(t.display(dir), 0o755), os.Chmod(t.display(dir), 0o755)); err != nil {
			return false, err
		}
	}
	return true, replaceFile(file, text, mode)
}

func replaceFile(file string, text []byte, mode fs.FileMode) error {
	f, err := os.OpenFile(file+tempSuffix, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // fails harmlessly after the rename
	_, err = f.Write(text)
	old, statErr := os.Stat(file)
	if statErr == nil {
		mode = old.Mode()
	}
	err = errors.Join(err, f.Chmod(mode))
	if statErr == nil {
		err = errors.Join(err, copyOwner(f, old))
	}
	if err != nil {
		return errors.Join(err, f.Close())
	}
	return atomicfile.Place(f, file)
}

// sameText distinguishes an empty file from none.
func sameText(a, b []byte) bool { return (a == nil) == (b == nil) && bytes.Equal(a, b) }
