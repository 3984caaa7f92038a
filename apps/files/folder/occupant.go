package folder

import (
	"io/fs"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/files/space"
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
	if e.Kind == Link {
		return o.mode&fs.ModeSymlink != 0
	}
	return e.Kind == File && o.mode.IsRegular() && o.size == e.Size
}

// equals reports whether o, which has been read, has the content of e.
func (o *occupant) equals(e Entry) bool {
	return o.mayEqual(e) && o.sum == e.SHA256 && o.target == e.Target
}

// unchanged reports whether info shows no sign of a change since o was examined.
func (o *occupant) unchanged(info fs.FileInfo) bool {
	sameType := info.Mode().Type() == o.mode.Type()
	sameContent := info.Size() == o.size && info.ModTime().Equal(o.modTime)
	return sameType && (info.IsDir() || sameContent)
}

// expendable reports whether o may still be deleted or replaced, now that info describes it.
func (o *occupant) expendable(info fs.FileInfo) bool { return o.forced || o.unchanged(info) }

// ownsTimes reports whether setting the times of o affects no other path.
func (o *occupant) ownsTimes() bool { return o.mode.IsDir() || (o.mode.IsRegular() && !o.linked) }
