package daemon

import (
	"io/fs"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/content"
)

// A listing is a snapshot of the file index, sorted by name.
type listing []content.Item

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

// settledSet holds the files that were settled when their hashing began. Only for these does an
// unchanged modification time imply unchanged content. It is safe for concurrent use.
type settledSet struct {
	mu    sync.Mutex
	files map[string]fileVersion // by path
}

type fileVersion struct {
	guid     tapestry.GUID
	modified int64
	inode    inode
}

// An inode tells apart files with equal modification times, as in reproducible builds. It is zero
// if it is unknown.
type inode struct {
	Number  uint64 `json:"number"`
	Changed int64  `json:"changed"` // ctime, in Unix nanoseconds
}

func (s *settledSet) add(i content.Item, at inode) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.files == nil {
		s.files = map[string]fileVersion{}
	}
	s.files[i.Name] = fileVersion{i.GUID, i.Changed().UnixNano(), at}
}

// get returns the inode that i was hashed from, or zero if it was not settled.
func (s *settledSet) get(i content.Item) inode {
	s.mu.Lock()
	defer s.mu.Unlock()
	if v := s.files[i.Name]; v.guid == i.GUID && v.modified == i.Changed().UnixNano() {
		return v.inode
	}
	return inode{}
}

func (s *settledSet) has(i content.Item) bool { return s.get(i) != inode{} }

func (s *settledSet) remove(i content.Item) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.files[i.Name].guid == i.GUID {
		delete(s.files, i.Name)
	}
}

// A hashCache avoids hashing files that have not changed since they were published.
type hashCache struct {
	known   listing
	settled *settledSet
}

// lookup returns the indexed item for a file that is unchanged and readable.
func (c hashCache) lookup(disk fs.StatFS, name string) (content.Item, bool) {
	for _, item := range c.known.named(name) {
		if item.SHA256 == nil || !c.settled.has(item) {
			continue
		}
		if info, err := disk.Stat(name); err == nil && info.ModTime().Equal(item.Changed()) && inodeOf(info) == c.settled.get(item) && item.Check() == nil {
			return content.Restored(disk, item, info.ModTime()), true // A later change must not affect its record.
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
	if statErr == nil && isSettled(item.Changed(), began) {
		c.settled.add(item, inodeOf(before))
	}
	return content.Restored(files.StatFS, item, item.Changed()), nil
}
