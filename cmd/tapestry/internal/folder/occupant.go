package folder

import (
	"crypto/sha256"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/space"
)

// An occupant is what a path of the target held when it was examined.
type occupant struct {
	path      string
	inode     inode
	owner     owner
	size      int64
	allocated int64
	modTime   time.Time
	sum       [32]byte // of a file, if it has been read
	target    string   // of a link
	mode      fs.FileMode
	linked    bool // it has other names
	forced    bool // it may be deleted or replaced even if it changes
	gone      bool // it has been deleted or replaced
}

func newOccupant(p string, info fs.FileInfo) *occupant {
	return &occupant{
		path: p, mode: info.Mode(), size: info.Size(), allocated: space.Allocated(info),
		modTime: info.ModTime(), linked: hardLinked(info), owner: ownerOf(info), inode: inodeOf(info),
	}
}

// mayEqual reports whether o has the kind and the size of the file or link e.
func (o *occupant) mayEqual(e Entry) bool {
	return (e.Kind == Link && o.mode&fs.ModeSymlink != 0) || (e.Kind == File && o.mode.IsRegular() && o.size == e.Size)
}

// equals reports whether o, which has been read, has the content of e.
func (o *occupant) equals(e Entry) bool {
	return o.mayEqual(e) && o.sum == e.SHA256 && o.target == e.Target
}

// unchanged reports whether info shows no sign of a change since o was examined.
func (o *occupant) unchanged(info fs.FileInfo) bool {
	return info.Mode().Type() == o.mode.Type() && (info.IsDir() || (info.Size() == o.size && info.ModTime().Equal(o.modTime)))
}

// expendable reports whether o may still be deleted or replaced, now that info describes it.
func (o *occupant) expendable(info fs.FileInfo) bool { return o.forced || o.unchanged(info) }

// examine returns the occupant of p without reading it.
func (t *Target) examine(p string) (*occupant, error) {
	info, err := t.lstat(p)
	if err != nil {
		return nil, err
	}
	return newOccupant(p, info), nil
}

func (t *Target) lstat(p string) (fs.FileInfo, error) {
	dir, name, err := t.cursor.parent(p, nil)
	if err != nil {
		return nil, err
	}
	return dir.Lstat(name)
}

// osPath returns the absolute path of p.
func (t *Target) osPath(p string) string { return filepath.Join(t.resolved, filepath.FromSlash(p)) }

// read fills in the digest of a file or the target of a link.
func (t *Target) read(o *occupant) error {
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

// open opens a regular file for reading.
func (t *Target) open(p string) (*os.File, error) {
	dir, name, err := t.cursor.parent(p, nil)
	if err != nil {
		return nil, err
	}
	f, _, err := openRegular(dir, name)
	return f, err
}

// copy is like io.Copy, but can be canceled.
func (t *Target) copy(w io.Writer, r io.Reader) error {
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

func (t *Target) openDir(p string) (*os.File, error) {
	dir, err := t.cursor.enter(p, nil)
	if err != nil {
		return nil, err
	}
	return dir.Open(".")
}

// list returns the sorted names in the directory p.
func (t *Target) list(p string) ([]string, error) {
	f, err := t.openDir(p)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	names, err := f.Readdirnames(0)
	slices.Sort(names)
	return names, err
}
