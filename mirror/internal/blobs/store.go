package blobs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
)

// ErrNoRoom reports that a blob does not fit into the store, or that the disk is full.
var ErrNoRoom = errors.New("no room for the file in the cache")

const (
	wholeDir = "sha256"
	partDir  = "unfinished"
	// unfinishedTTL is how long an unfinished download is kept after a restart.
	unfinishedTTL = 24 * time.Hour
)

// Store is a directory of blobs. It is safe for concurrent use.
type Store struct {
	folder string
	limit  int64 // bytes
	drop   func([]Digest)

	mu        sync.Mutex
	whole     sizes
	parts     sizes        // the beginnings of blobs, kept for the next download
	bytes     int64        // of both, and reserved for downloads
	evicting  int64        // bytes of blobs that are no longer listed, but still on the disk
	surplus   func() int64 // nil without a floor; see KeepFree
	retains   bool         // see Retain
	downloads map[Digest]*Download
	pins      map[Digest]bool
	spare     map[Digest]bool    // complete blobs that are evicted first
	windows   int                // number of transient downloads
	stamps    map[Digest]touched // of whole blobs that were downloaded or opened in this run
}

// sizes maps blobs to their sizes, in order of last use.
type sizes = lru.Cache[Digest, int64]

// Open opens a store with a size limit in bytes. The store calls drop before it evicts blobs.
func Open(folder string, limit int64, drop func([]Digest)) (*Store, error) {
	s := &Store{folder: folder, limit: limit, drop: drop, downloads: map[Digest]*Download{}, stamps: map[Digest]touched{}}
	s.pins, s.spare = map[Digest]bool{}, map[Digest]bool{}
	s.whole, s.parts = lru.MustNew[Digest, int64](math.MaxInt), lru.MustNew[Digest, int64](math.MaxInt)
	if err := errors.Join(s.makeDirs(), s.removeOldParts()); err != nil && !atomicfile.DiskUnwritable(err) {
		return nil, err
	}
	return s, errors.Join(s.load(wholeDir, s.whole), s.load(partDir, s.parts), s.removeOldStates(), s.loadPins())
}

// makeDirs creates the store's directories, which Open cannot do on a full disk.
func (s *Store) makeDirs() error {
	for _, dir := range []string{wholeDir, partDir, statesDir} {
		if err := os.MkdirAll(filepath.Join(s.folder, dir), 0o700); err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) wholePath(d Digest) string { return filepath.Join(s.folder, wholeDir, d.String()) }
func (s *Store) partPath(d Digest) string  { return filepath.Join(s.folder, partDir, d.String()) }

// load lists the files from an earlier run.
func (s *Store) load(dir string, list sizes) error {
	infos, err := s.filesIn(dir)
	for _, info := range infos {
		if d, err := ParseDigest(info.Name()); err == nil {
			s.add(list, d, info.Size())
		}
	}
	return err
}

func (s *Store) removeOldParts() error {
	infos, err := s.filesIn(partDir)
	for _, info := range infos {
		if _, invalid := ParseDigest(info.Name()); invalid == nil && time.Since(info.ModTime()) > unfinishedTTL {
			err = errors.Join(err, os.Remove(filepath.Join(s.folder, partDir, info.Name())))
		}
	}
	return err
}

// ownName matches the names of the store's files: a digest, with a number if the file is temporary.
var ownName = regexp.MustCompile(`^[0-9a-f]{64}(\.[0-9]+)?$`)

// filesIn lists the store's own files in a directory, oldest first. A missing directory is empty.
func (s *Store) filesIn(dir string) (infos []fs.FileInfo, err error) {
	entries, err := os.ReadDir(filepath.Join(s.folder, dir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		if info, err := e.Info(); err == nil && info.Mode().IsRegular() && ownName.MatchString(e.Name()) {
			infos = append(infos, info)
		}
	}
	slices.SortStableFunc(infos, func(a, b fs.FileInfo) int { return a.ModTime().Compare(b.ModTime()) })
	return infos, err
}

// Digests lists the whole blobs.
func (s *Store) Digests() []Digest {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.whole.Keys()
}

// Has reports whether the store has a complete blob.
func (s *Store) Has(d Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.whole.Contains(d)
}

// Bytes returns how much the store holds.
func (s *Store) Bytes() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.bytes
}

// Fits reports whether the store could hold a blob of the given size, next to the pinned ones and
// above the floor of free space.
func (s *Store) Fits(size int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return size <= s.limit-s.pinnedBytes() && s.fitsAboveFloor(size)
}

// Open returns a reader for a blob that is here, or is being downloaded. The error is
// fs.ErrNotExist if it is neither. A read ends when ctx does.
func (s *Store) Open(ctx context.Context, d Digest) (*Reader, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.whole.Get(d); ok {
		r, err := OpenFile(s.wholePath(d))
		if err == nil {
			s.touch(d, r)
			return r, nil
		}
		if atomicfile.Shortage(err) {
			return nil, err
		}
		s.forget(s.whole, d) // somebody has deleted it
	}
	if l := s.downloads[d]; l != nil {
		return l.open(ctx)
	}
	return nil, fmt.Errorf("%v: %w", d, fs.ErrNotExist)
}

// Arrives reports whether a blob is being downloaded.
func (s *Store) Arrives(d Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.downloads[d] != nil
}

// Remove deletes a complete blob, without calling the drop function.
func (s *Store) Remove(d Digest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.whole.Contains(d) {
		s.remove(d)
	}
}

// RemoveUnpinned is like Remove, but keeps a pinned blob. It reports whether it has deleted one.
func (s *Store) RemoveUnpinned(d Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pins[d] || !s.whole.Contains(d) {
		return false
	}
	s.remove(d)
	return true
}

func (s *Store) remove(d Digest) {
	s.forget(s.whole, d)
	s.deleteWhole(d)
}

// Begin starts a download. If one is already running, began is false.
func (s *Store) Begin(d Digest) (l *Download, began bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l = s.downloads[d]; l != nil {
		return l, false, nil
	}
	if l, err = newDownload(s, d); err == nil {
		s.downloads[d] = l
		s.forget(s.parts, d)
		s.bytes += l.reserved
	}
	return l, true, err
}

// reserve makes room for more of a download.
func (s *Store) reserve(size int64) error {
	gone, freed, err := s.makeRoom(size)
	if len(gone) > 0 {
		s.drop(gone) // which may take long
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.evicting -= freed
	for _, d := range gone {
		if !s.whole.Contains(d) { // it may be here again
			s.deleteWhole(d)
		}
	}
	return err
}

// makeRoom reserves size bytes. It returns the blobs that the caller must delete, and their size.
func (s *Store) makeRoom(size int64) (gone []Digest, freed int64, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	target := min(s.limit, s.capacity()) - size
	gone, freed = s.shrink(target)
	s.evicting += freed
	if s.bytes > target {
		return gone, freed, ErrNoRoom
	}
	s.bytes += size
	return gone, freed, nil
}

// shrink reduces the store to target bytes, if it can. It deletes unfinished downloads first, and
// returns the complete blobs that the caller must delete, and their size. The caller holds s.mu.
func (s *Store) shrink(target int64) (gone []Digest, freed int64) {
	for s.bytes > target {
		if d, _, ok := s.parts.GetOldest(); ok {
			s.forget(s.parts, d)
			_ = os.Remove(s.partPath(d)) // as in reserve
			continue
		}
		d, ok := s.victim()
		if !ok {
			break
		}
		size, _ := s.whole.Peek(d)
		freed += size
		s.forget(s.whole, d)
		gone = append(gone, d)
	}
	return gone, freed
}

// add adds a file to a list. The caller holds s.mu.
func (s *Store) add(list sizes, d Digest, size int64) {
	list.Add(d, size)
	s.bytes += size
}

// forget removes a file from a list, if it is there. The caller holds s.mu.
func (s *Store) forget(list sizes, d Digest) {
	size, _ := list.Peek(d)
	if list.Remove(d) {
		s.bytes -= size
	}
	if list == s.whole {
		delete(s.stamps, d)
		delete(s.spare, d)
	}
}

// finish turns a complete download into the stored blob d.
func (s *Store) finish(l *Download, d Digest) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	info, statErr := l.file.Stat() // After the rename, Wine reports another volume.
	if err := atomicfile.Rename(s.partPath(l.digest), s.wholePath(d)); err != nil {
		return err
	}
	if l.path = s.wholePath(d); !l.unnamed { // Its key leads to it until its digest is known.
		delete(s.downloads, l.digest)
	}
	s.forget(s.whole, d)
	s.bytes -= l.reserved // more than the size, if an earlier attempt was longer
	l.reserved = 0
	s.add(s.whole, d, l.size)
	if statErr == nil {
		stamp := Stamp{info: info, downloaded: time.Now()}
		s.stamps[d] = touched{reported: stamp, onDisk: stamp}
	}
	return nil
}

// abort ends a failed download. If keep is true, the next one resumes it.
func (s *Store) abort(l *Download, keep bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.downloads, l.digest)
	s.bytes -= l.reserved
	if keep && l.have > 0 {
		s.add(s.parts, l.digest, l.have)
	} else {
		_ = os.Remove(s.partPath(l.digest)) // else it is listed again after a restart
	}
}

// Size returns the size of a complete blob. It does not count as a use.
func (s *Store) Size(d Digest) (size int64, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.whole.Peek(d)
}
