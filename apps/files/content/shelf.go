package content

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/multiformats/go-multihash"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/localpath"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// App is the application for which files are published.
const App tapestry.AppID = "content"

// Item is one file that is served.
type Item struct {
	GUID      tapestry.GUID
	Unmounted uint32 // opaque: the disks that package share found missing when it published the file
	Name      string // the path under which from opens it
	Size      int64
	SHA256    []byte // of the whole file; nil if an earlier version has hashed it
	from      fs.FS
	hashed    *hashed
	states    *states // nil if the file has only one chunk
}

// errChanged is the answer of a server whose file is not the one that was published any more.
var errChanged = errors.New("the file has changed since it was published")

// errChanging is the reason why a file cannot be published now.
var errChanging = errors.New("it was changed while it was read: publish it again when it is complete")

// Hash reads the file name in from, and returns it as an Item.
func Hash(from fs.FS, name string) (Item, error) {
	f, info, err := open(from, name)
	if err != nil {
		return Item{}, err
	}
	defer f.Close()
	sum := transfer.NewHasher()
	if _, err := io.Copy(sum, f); err != nil {
		return Item{}, err
	}
	after, err := f.Stat()
	if err != nil {
		return Item{}, err
	}
	if after.Size() != info.Size() || !after.ModTime().Equal(info.ModTime()) {
		return Item{}, &fs.PathError{Op: "read", Path: name, Err: errChanging}
	}
	whole := sum.Sum()
	item := Restored(from, Item{GUID: tapestry.GUID(whole[:]), SHA256: whole[:], Name: name, Size: info.Size()}, info.ModTime())
	item.hashed.seen = InodeOf(info)
	if item.states != nil {
		item.states.known.Store(new(sum.States()))
	}
	return item, nil
}

// CID returns the content identifier of the file's bytes, which IPFS uses for a file of one block.
// It is empty if SHA256 is.
func (i Item) CID() string {
	if i.SHA256 == nil {
		return ""
	}
	hash, _ := multihash.Encode(i.SHA256, multihash.SHA2_256) // It never fails.
	return cid.NewCidV1(cid.Raw, hash).String()
}

// open opens a regular file. It checks the type first, because opening a pipe would wait until
// another program writes to it.
func open(from fs.FS, name string) (fs.File, fs.FileInfo, error) {
	info, err := fs.Stat(from, name)
	if err != nil {
		return nil, nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, nil, &fs.PathError{Op: "open", Path: name, Err: errors.New("not a regular file")}
	}
	f, err := from.Open(name)
	if err != nil {
		return nil, nil, err
	}
	if info, err = f.Stat(); err != nil {
		f.Close()
		return nil, nil, err
	}
	return f, info, nil
}

// Restored returns an Item that was hashed before a restart. item has the GUID, Name and Size from
// that time, and changed is what Changed returned.
func Restored(from fs.FS, item Item, changed time.Time) Item {
	h := &hashed{at: changed, right: true}
	if item.hashed != nil {
		_, h.seen = item.hashed.last()
	}
	item.from = from
	item.hashed = h
	if item.states == nil && item.Size > transfer.ChunkSize {
		item.states = new(states)
	}
	return item
}

// Changed returns the modification time that the file had when it was last hashed.
func (i Item) Changed() time.Time {
	at, _ := i.hashed.last()
	return at
}

// Check returns an error if the file cannot be served now. It does not hash the file.
func (i Item) Check() error {
	f, info, err := open(i.from, i.Name)
	if err != nil {
		return err
	}
	f.Close()
	if right, known := i.hashed.result(info); info.Size() != i.Size || (known && !right) {
		return errChanged
	}
	return nil
}

// HashAll returns an Item for every regular file in from, in the order of their names. Files with
// the same bytes are one object, and get one Item.
func HashAll(from fs.FS) ([]Item, error) {
	var items []Item
	seen := map[tapestry.GUID]bool{}
	err := fs.WalkDir(from, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		item, err := Hash(from, name)
		if err == nil && !seen[item.GUID] {
			seen[item.GUID] = true
			items = append(items, item)
		}
		return err
	})
	return items, err
}

// Open opens the file for reading if its size and modification time are those of the hashed file.
// If only the time or the inode differs, the file is hashed again. Open waits for that until ctx
// ends. The client checks the hash as well.
func (i Item) Open(ctx context.Context) (fs.File, error) {
	f, info, err := open(i.from, i.Name)
	if err != nil {
		return nil, err
	}
	if info.Size() != i.Size {
		err = errChanged
	} else {
		err = i.hashed.check(ctx, i, info)
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// Shelf holds the files that one node serves. It is safe for concurrent use.
type Shelf struct {
	mu    sync.RWMutex
	files map[tapestry.GUID][]Item // files with the same bytes, the latest last
	// positions has the index in files by name, for the objects with more than maxSearched files.
	positions map[tapestry.GUID]map[string]int
	paths     pathTree
}

// maxSearched is the number of equal files up to which a search saves the memory of a map.
const maxSearched = 8

// Put adds items to the shelf. Other files with the same bytes stay.
func (s *Shelf) Put(items ...Item) {
	for _, item := range items { // Readers need not wait for a large batch.
		s.mu.Lock()
		s.put(item)
		s.mu.Unlock()
	}
}

func (s *Shelf) put(item Item) {
	if s.files == nil {
		s.files = map[tapestry.GUID][]Item{}
		s.positions = map[tapestry.GUID]map[string]int{}
		s.paths = pathTree{}
	}
	g := item.GUID
	if i, ok := s.position(g, item.Name); ok {
		s.files[g][i] = item
		return
	}
	s.paths.add(fileID{item.Name, g})
	all := append(s.files[g], item)
	s.files[g] = all
	if len(all) <= maxSearched {
		return
	}
	if s.positions[g] == nil {
		s.positions[g] = map[string]int{}
	}
	for i := len(s.positions[g]); i < len(all); i++ {
		s.positions[g][all[i].Name] = i
	}
}

func (s *Shelf) position(g tapestry.GUID, name string) (int, bool) {
	if byName := s.positions[g]; byName != nil {
		i, ok := byName[name]
		return i, ok
	}
	i := slices.IndexFunc(s.files[g], func(i Item) bool { return i.Name == name })
	return i, i >= 0
}

// Lookup returns the file with the bytes of g and the given name.
func (s *Shelf) Lookup(g tapestry.GUID, name string) (Item, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if i, ok := s.position(g, name); ok {
		return s.files[g][i], true
	}
	return Item{}, false
}

// Drop removes g from the shelf and returns its files.
func (s *Shelf) Drop(g tapestry.GUID) []Item {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.drop(g)
}

func (s *Shelf) drop(g tapestry.GUID) []Item {
	all := s.files[g]
	for _, item := range all {
		s.paths.remove(fileID{item.Name, g})
	}
	delete(s.files, g)
	delete(s.positions, g)
	return all
}

// Split returns the files with the bytes of g: those with one of these names, and the others.
func (s *Shelf) Split(g tapestry.GUID, names map[string]bool) (named, others []Item) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, item := range slices.Backward(s.files[g]) {
		if names[item.Name] {
			named = append(named, item)
		} else {
			others = append(others, item)
		}
	}
	return named, others
}

// Keep removes all files with the bytes of g but some. There must be at least one of these.
func (s *Shelf) Keep(g tapestry.GUID, items []Item) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drop(g)
	for _, item := range slices.Backward(items) {
		s.put(item)
	}
}

// Has reports whether g is on the shelf, even if it cannot be served now.
func (s *Shelf) Has(g tapestry.GUID) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return len(s.files[g]) > 0
}

// Name returns the path of a file with the bytes of g. It is empty if g is not on the shelf.
func (s *Shelf) Name(g tapestry.GUID) (name string) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if all := s.files[g]; len(all) > 0 {
		name = all[len(all)-1].Name
	}
	return name
}

// first calls try with the files of g until one succeeds. If none does, it returns the reason.
func (s *Shelf) first(g tapestry.GUID, try func(Item) error) error {
	s.mu.RLock()
	all := s.files[g] // Its elements may be replaced, but never move.
	s.mu.RUnlock()
	err := errNoItem
	for i := len(all) - 1; i >= 0; i-- {
		s.mu.RLock()
		item := all[i]
		s.mu.RUnlock()
		if err = try(item); err == nil {
			return nil
		}
	}
	return err
}

// Size returns the size of g, or an error if g cannot be served.
func (s *Shelf) Size(g tapestry.GUID) (size int64, err error) {
	err = s.first(g, func(i Item) error {
		size = i.Size
		return i.Check()
	})
	return size, err
}

// Open opens a file with the bytes of g for reading.
func (s *Shelf) Open(ctx context.Context, g tapestry.GUID) (f fs.File, err error) {
	err = s.first(g, func(i Item) error {
		f, err = i.Open(ctx)
		return err
	})
	return f, err
}

// CopyTo writes g to sink and checks its hash. A file that fails is no longer served.
func (s *Shelf) CopyTo(ctx context.Context, g tapestry.GUID, sink Sink) (size int64, err error) {
	var item Item
	var f io.ReadCloser
	err = s.first(g, func(i Item) error {
		item = i
		f, err = i.Open(ctx)
		return err
	})
	if err != nil {
		return 0, err
	}
	defer f.Close()
	at, seen := item.hashed.last()
	sink.Expect(item.Size)
	hash := sha256.New()
	size, err = io.Copy(io.MultiWriter(sink, hash), f)
	if err == nil && tapestry.GUID(hash.Sum(nil)) != g {
		item.hashed.record(at, seen, false)
		return size, errChanged
	}
	return size, err
}

// GUIDs returns the objects on the shelf, in no particular order.
func (s *Shelf) GUIDs() []tapestry.GUID {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.AppendSeq(make([]tapestry.GUID, 0, len(s.files)), maps.Keys(s.files))
}

// HasBelow reports whether the directory dir has files on the shelf.
func (s *Shelf) HasBelow(dir string) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.paths[localpath.Key(dir)] != nil
}

// Count returns the number of files at and below the paths.
func (s *Shelf) Count(paths ...string) (n int) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	s.paths.walk(paths, func(fileID) { n++ })
	return n
}

// At lists the files at and below the paths, by name. Its cost does not depend on the other files.
func (s *Shelf) At(paths ...string) []Item {
	all := make([]Item, 0, s.Count(paths...)) // Growing a large slice would take several times its memory.
	s.mu.RLock()
	s.paths.walk(paths, func(f fileID) {
		i, _ := s.position(f.guid, f.name)
		all = append(all, s.files[f.guid][i])
	})
	s.mu.RUnlock()
	return SortItems(all)
}

// Items lists the files on the shelf, by name.
func (s *Shelf) Items() []Item {
	s.mu.RLock()
	all := slices.Concat(slices.Collect(maps.Values(s.files))...)
	s.mu.RUnlock()
	return SortItems(all)
}

// SortItems sorts files by name, and removes repetitions.
func SortItems(all []Item) []Item {
	slices.SortFunc(all, func(a, b Item) int {
		if order := strings.Compare(a.Name, b.Name); order != 0 {
			return order
		}
		return bytes.Compare(a.GUID[:], b.GUID[:])
	})
	return slices.CompactFunc(all, func(a, b Item) bool { return a.GUID == b.GUID && a.Name == b.Name })
}
