package folder

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
)

// A tree is the target directory on the disk. Its paths are slash-separated and relative to root.
type tree struct {
	root     *os.Root // nil in the dry run of an absent directory
	resolved string   // the absolute path of root, without links
	cursor   cursor
	volumes  volumes
	buf      []byte
	canceled func() error
}

func newTree(canceled func() error) *tree {
	return &tree{volumes: volumes{newVolume("", mount{})}, buf: make([]byte, 256<<10), canceled: canceled}
}

// examine returns the occupant of p without reading it.
func (t *tree) examine(p string) (*occupant, error) {
	info, err := t.lstat(p)
	if err != nil {
		return nil, err
	}
	return newOccupant(p, info), nil
}

func (t *tree) lstat(p string) (fs.FileInfo, error) {
	dir, name, err := t.cursor.parent(p, nil)
	if err != nil {
		return nil, err
	}
	return dir.Lstat(name)
}

// osPath returns the absolute path of p.
func (t *tree) osPath(p string) string { return filepath.Join(t.resolved, filepath.FromSlash(p)) }

// read fills in the digest of a file or the target of a link.
func (t *tree) read(o *occupant) error {
	if o.mode&fs.ModeSymlink != 0 {
		target, err := t.root.Readlink(o.path)
		o.target = filepath.ToSlash(target)
		return err
	}
	f, err := t.open(o.path)
	if err != nil {
		return err
	}
	defer f.Close()
	h := sha256.New()
	if err := t.copy(h, f); err != nil {
		return err
	}
	o.sum = [32]byte(h.Sum(nil))
	return nil
}

// readLink returns the target of p on the disk, or "" if it is no link.
func (t *tree) readLink(p string) string {
	target, _ := t.root.Readlink(p)
	return filepath.ToSlash(target)
}

// open opens a regular file for reading.
func (t *tree) open(p string) (*os.File, error) {
	dir, name, err := t.cursor.parent(p, nil)
	if err != nil {
		return nil, err
	}
	f, _, err := openRegular(dir, name)
	return f, err
}

// openOccupant opens o, which may be nil, without the cursor.
func (t *tree) openOccupant(o *occupant) (*os.File, error) {
	if o == nil {
		return nil, os.ErrNotExist
	}
	f, _, err := openRegular(t.root, o.path)
	return f, err
}

// copy is like io.Copy, but can be canceled.
func (t *tree) copy(w io.Writer, r io.Reader) error {
	for {
		if err := t.canceled(); err != nil {
			return err
		}
		size := int64(len(t.buf))
		if n, err := io.CopyBuffer(w, io.LimitReader(r, size), t.buf); err != nil || n < size {
			return err
		}
	}
}

func (t *tree) openDir(p string) (*os.File, error) {
	dir, err := t.cursor.enter(p, nil)
	if err != nil {
		return nil, err
	}
	return dir.Open(".")
}

// list returns the sorted names in the directory p.
func (t *tree) list(p string) ([]string, error) {
	f, err := t.openDir(p)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	names, err := f.Readdirnames(0)
	slices.Sort(names)
	return names, err
}

func (t *tree) setMode(p string, mode fs.FileMode) error {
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

// syncers is the number of files that are synced at once, so that they share a journal commit.
const syncers = 32

// sync flushes files or directories to stable storage.
func (t *tree) sync(paths []string) error {
	var group sync.WaitGroup
	errs := make([]error, min(syncers, len(paths)))
	for worker := range errs {
		group.Go(func() {
			for i := worker; i < len(paths) && t.canceled() == nil; i += len(errs) {
				errs[worker] = cmp.Or(errs[worker], syncPath(t.root, paths[i]))
			}
		})
	}
	group.Wait()
	return cmp.Or(errs...)
}

func syncPath(root *os.Root, p string) error {
	f, err := root.OpenFile(p, syncFlag, 0)
	if errors.Is(err, fs.ErrPermission) { // Windows cannot sync a read-only file.
		return nil
	}
	if err != nil {
		return err
	}
	defer f.Close()
	if err := f.Sync(); !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	return nil
}
