package blobs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
)

// pinsDir holds an empty file for each pinned blob.
const pinsDir = "pinned"

func (s *Store) pinPath(d Digest) string { return filepath.Join(s.folder, pinsDir, d.String()) }

func (s *Store) loadPins() error {
	infos, err := s.filesIn(pinsDir)
	for _, info := range infos {
		if d, err := ParseDigest(info.Name()); err == nil {
			s.pins[d] = true
		}
	}
	return err
}

// Pin exempts a complete blob from eviction, also after a restart, or undoes that. The pin outlasts
// the loss of a corrupt copy. The error is ErrNoRoom if the pinned blobs would exceed the limit.
func (s *Store) Pin(d Digest, pinned bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pins[d] == pinned {
		return nil
	}
	if !pinned {
		if err := os.Remove(s.pinPath(d)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		delete(s.pins, d)
		return nil
	}
	size, ok := s.whole.Peek(d)
	if !ok {
		return fmt.Errorf("%v: %w", d, fs.ErrNotExist)
	}
	if size > s.limit-s.pinnedBytes() {
		return ErrNoRoom
	}
	if err := errors.Join(os.MkdirAll(filepath.Dir(s.pinPath(d)), 0o700), atomicfile.SyncDir(s.wholePath(d))); err != nil { // A small blob is not synced yet.
		return err
	}
	if err := os.WriteFile(s.pinPath(d), nil, 0o600); err != nil {
		return err
	}
	s.pins[d] = true
	return nil
}

// Pinned reports whether a blob is pinned.
func (s *Store) Pinned(d Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pins[d]
}

// PinnedBytes returns the size of the pinned blobs.
func (s *Store) PinnedBytes() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.pinnedBytes()
}

// pinnedBytes returns the size of the pinned blobs. The caller holds s.mu.
func (s *Store) pinnedBytes() (total int64) {
	for d := range s.pins { // unordered: a sum
		size, _ := s.whole.Peek(d)
		total += size
	}
	return total
}

// EvictFirst marks a complete blob as the next to be evicted, for example because another program
// has a copy too. If first is false, it removes the mark.
func (s *Store) EvictFirst(d Digest, first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if delete(s.spare, d); first && s.whole.Contains(d) {
		s.spare[d] = true
	}
}

// victim returns the complete blob to evict next. The caller holds s.mu.
func (s *Store) victim() (Digest, bool) {
	for d := range s.spare { // unordered: any will do
		if !s.pins[d] {
			return d, true
		}
	}
	for range s.whole.Len() {
		d, _, _ := s.whole.GetOldest()
		if !s.pins[d] {
			return d, true
		}
		s.whole.Get(d) // moves it out of the way
	}
	return Digest{}, false
}

// LastUsed returns when a complete blob was last opened, or the zero time if there is none.
func (s *Store) LastUsed(d Digest) time.Time {
	info, err := os.Stat(s.wholePath(d))
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// OpenUnfinished opens what an interrupted download has left of a blob. The bytes are unverified.
func (s *Store) OpenUnfinished(d Digest) (*Reader, error) { return OpenFile(s.partPath(d)) }
