package share

import (
	"bytes"
	"io/fs"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
)

// A listing is a snapshot of the file index, sorted by name.
type listing []content.Item

func (l listing) sort() {
	slices.SortFunc(l, func(a, b content.Item) int { return strings.Compare(a.Name, b.Name) })
}

// named returns the versions that were published under a path.
func (l listing) named(name string) listing {
	first := sort.Search(len(l), func(i int) bool { return l[i].Name >= name })
	return l[first:].leading(name)
}

// leading returns the items at the start of l that have the given name.
func (l listing) leading(name string) listing {
	n := 0
	for n < len(l) && l[n].Name == name {
		n++
	}
	return l[:n]
}

func (l listing) has(f sharedFile) bool {
	return slices.ContainsFunc(l.named(f.path), func(i content.Item) bool { return i.GUID == f.guid })
}

// without returns the files that others lacks, or has with other content. It overwrites l.
func (l listing) without(others listing) listing {
	rest := l[:0]
	for _, item := range l {
		for len(others) > 0 && others[0].Name < item.Name {
			others = others[1:]
		}
		if !others.leading(item.Name).has(sharedFile{item.GUID, item.Name}) {
			rest = append(rest, item)
		}
	}
	return rest
}

// files identifies the items of l, in much less memory.
func (l listing) files() []sharedFile {
	files := make([]sharedFile, len(l))
	for i, item := range l {
		files[i] = sharedFile{item.GUID, item.Name}
	}
	return files
}

// isSettled reports whether a write after now would change the modification time of a file.
// Timestamps come from a clock that ticks every few milliseconds, and some file systems round them
// to one or two seconds.
func isSettled(modified, now time.Time) bool {
	margin := 100 * time.Millisecond
	if modified.Nanosecond() == 0 {
		margin += 2 * time.Second
	}
	return now.Sub(modified) > margin
}

// A hashCache avoids hashing files that have not changed since they were published. An item has an
// inode only if its file was settled when hashing began: only then does an unchanged modification
// time imply unchanged content.
type hashCache struct{ known listing }

// lookup returns the indexed item for a file that is unchanged and readable.
func (c hashCache) lookup(disk fs.StatFS, name string) (content.Item, bool) {
	if len(c.known.named(name)) == 0 {
		return content.Item{}, false
	}
	info, err := disk.Stat(name)
	if err != nil {
		return content.Item{}, false
	}
	return c.match(disk, name, info)
}

// match is like lookup for a file that info describes.
func (c hashCache) match(disk fs.StatFS, name string, info fs.FileInfo) (content.Item, bool) {
	for _, item := range c.known.named(name) {
		inode := item.Inode()
		if item.SHA256 == nil || inode == (content.Inode{}) {
			continue
		}
		unchanged := content.InodeOf(info) == inode && info.Size() == item.Size && info.ModTime().Equal(item.Changed())
		if unchanged && (info.Mode()&0o444 == 0o444 || item.Check() == nil) { // The daemon's user may have changed.
			return snapshot(disk, item, info.ModTime(), inode), true
		}
	}
	return content.Item{}, false
}

// recall returns the indexed item for a file that had the content of e, and has not been found
// modified since. It does not access the disk.
func (c hashCache) recall(name string, e folder.Entry) (content.Item, bool) {
	for _, item := range c.known.named(name) {
		modified := item.Changed() // If this is a new time, the inode is zero by now.
		inode := item.Inode()
		if inode != (content.Inode{}) && item.Size == e.Size && bytes.Equal(item.SHA256, e.SHA256[:]) {
			return snapshot(osFS{}, item, modified, inode), true
		}
	}
	return content.Item{}, false
}

// snapshot returns a copy of item, so that a later change of its file does not affect its record.
func snapshot(disk fs.StatFS, item content.Item, modified time.Time, inode content.Inode) content.Item {
	item = content.Restored(disk, item, modified)
	item.SetInode(inode)
	return item
}

// hash returns the item for a file, which it reads from files unless it is unchanged.
func (c hashCache) hash(files *progressFS, name string) (content.Item, error) {
	if item, ok := c.lookup(files.StatFS, name); ok {
		files.advance(item.Size)
		return item, nil
	}
	began := time.Now()
	var inode content.Inode
	if before, err := files.StatFS.Stat(name); err == nil {
		inode = content.InodeOf(before) // On Windows, this looks up the path, so it cannot wait.
	}
	item, err := content.Hash(files, name)
	if err != nil {
		return item, err
	}
	item = content.Restored(files.StatFS, item, item.Changed())
	if isSettled(item.Changed(), began) {
		item.SetInode(inode)
	}
	return item, nil
}

// newScreen returns a screen for the given credentials, which need not read the files in c.
func (c hashCache) newScreen(credentials []string) *folder.Screen {
	screen := folder.NewScreen(credentials)
	screen.IsServed = func(name string, info fs.FileInfo) bool {
		_, ok := c.match(osFS{}, name, info)
		return ok
	}
	return screen
}
