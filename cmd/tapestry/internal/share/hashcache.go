package share

import (
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
)

// A listing is a snapshot of the file index, sorted by name.
type listing []content.Item

func (l listing) sort() {
	slices.SortFunc(l, func(a, b content.Item) int { return strings.Compare(a.Name, b.Name) })
}

func (l listing) search(name string) int {
	i, _ := slices.BinarySearchFunc(l, name, func(i content.Item, name string) int { return strings.Compare(i.Name, name) })
	return i
}

// named returns the versions that were published under a path.
func (l listing) named(name string) listing { return l[l.search(name):l.search(name+"\x00")] }

// withPrefix returns the files whose names begin with prefix.
func (l listing) withPrefix(prefix string) listing {
	rest := l[l.search(prefix):]
	if n := slices.IndexFunc(rest, func(i content.Item) bool { return !strings.HasPrefix(i.Name, prefix) }); n >= 0 {
		return rest[:n]
	}
	return rest
}

// without returns the files that others lacks, or has with other content.
func (l listing) without(others listing) (rest listing) {
	for _, item := range l {
		if !slices.ContainsFunc(others.named(item.Name), func(o content.Item) bool { return o.GUID == item.GUID }) {
			rest = append(rest, item)
		}
	}
	return rest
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
	for _, item := range c.known.named(name) {
		inode := item.Inode()
		if item.SHA256 == nil || inode == (content.Inode{}) {
			continue
		}
		if info, err := disk.Stat(name); err == nil && info.ModTime().Equal(item.Changed()) && content.InodeOf(info) == inode && item.Check() == nil {
			item = content.Restored(disk, item, info.ModTime()) // A later change must not affect its record.
			item.SetInode(inode)
			return item, true
		}
	}
	return content.Item{}, false
}

// hash returns the item for a file, which it reads from files unless it is unchanged.
func (c hashCache) hash(files *progressFS, name string) (content.Item, error) {
	if item, ok := c.lookup(files.StatFS, name); ok {
		files.done.Done += item.Size
		if files.report != nil {
			files.report(files.done)
		}
		return item, nil
	}
	began := time.Now()
	before, statErr := files.StatFS.Stat(name)
	item, err := content.Hash(files, name)
	if err != nil {
		return item, err
	}
	item = content.Restored(files.StatFS, item, item.Changed())
	if statErr == nil && isSettled(item.Changed(), began) {
		item.SetInode(content.InodeOf(before))
	}
	return item, nil
}
