package blobs

import "math"

const (
	// minCapacity is what a store may hold below its floor, besides pinned blobs, and maxExempt the
	// size of the blobs that it then accepts. This keeps manifests, on which registries have quotas.
	minCapacity = 1 << 20
	maxExempt   = 64 << 10
)

// KeepFree makes the store leave a floor of free space on its file system. surplus returns the free
// bytes above the floor, which may be negative. It must not call the store.
func (s *Store) KeepFree(surplus func() int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.surplus = surplus
}

// Retain makes the floor refuse new blobs, but evict none. It is for blobs that cannot be fetched
// again.
func (s *Store) Retain() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retains = true
}

// Trim evicts blobs until the floor is free, and returns them. Because another program needs the
// space at once, it does not call the drop function.
func (s *Store) Trim() []Digest {
	s.mu.Lock()
	defer s.mu.Unlock()
	gone, _ := s.shrink(s.capacity())
	for _, d := range gone {
		s.deleteWhole(d)
	}
	return gone
}

// capacity returns how many bytes the floor allows the store to hold. The caller holds s.mu.
func (s *Store) capacity() int64 {
	if s.surplus == nil || s.retains {
		return math.MaxInt64
	}
	return max(s.bytes+s.evicting+s.surplus(), s.pinnedBytes()+minCapacity)
}

// fitsAboveFloor reports whether there is room for a blob and the running downloads. Each counts
// twice: its client writes a copy, and evicting a file frees nothing while the client reads it. The
// caller holds s.mu.
func (s *Store) fitsAboveFloor(size int64) bool {
	if s.surplus == nil || (0 < size && size <= maxExempt) {
		return true
	}
	room := s.surplus()
	if !s.retains {
		room += s.bytes + s.evicting - s.pinnedBytes()
	}
	room /= 2
	for _, l := range s.downloads { // unordered: a sum
		if l.window == nil {
			room -= max(l.knownSize(), 0)
		} else {
			room -= max(l.knownSize(), 0) / 2
		}
	}
	return size <= room
}

// Downloading reports whether any download writes to the disk.
func (s *Store) Downloading() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.downloads) > s.windows
}
