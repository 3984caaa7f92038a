package blobs

import (
	"io/fs"
	"os"
	"time"
)

// A Stamp identifies one version of a whole blob's file. It changes when the file is replaced, or
// when its size or modification time is changed by anything other than the store.
type Stamp struct {
	info       fs.FileInfo
	downloaded time.Time
}

// Equal reports whether two stamps identify the same version of the same file.
func (s Stamp) Equal(other Stamp) bool {
	return s.info != nil && other.info != nil && os.SameFile(s.info, other.info) &&
		s.info.Size() == other.info.Size() && s.info.ModTime().Equal(other.info.ModTime())
}

// Matches reports whether the file at path is the version that a reader from OpenFile has stamped.
func (s Stamp) Matches(path string) bool {
	info, err := os.Stat(path)
	return err == nil && s.Equal(Stamp{info: info})
}

// Downloaded returns when the store wrote this version and verified its digest. It returns the zero
// time if the file predates the call of Open, has changed since, or is not in a store.
func (s Stamp) Downloaded() time.Time { return s.downloaded }

// Stamp returns the version of a whole blob at the time when the reader was opened.
func (r *Reader) Stamp() Stamp { return r.stamp }

// touched holds the stamp that readers of a blob get, and the file's state after the last touch.
type touched struct{ reported, onDisk Stamp }

// touch sets the modification time of a blob that r has just opened, so that the eviction order
// survives a restart. It hides that change from the stamps of readers. The caller holds s.mu.
func (s *Store) touch(d Digest, r *Reader) {
	if last := s.stamps[d]; last.onDisk.Equal(r.stamp) {
		r.stamp = last.reported
	}
	now := time.Now()
	_ = os.Chtimes(s.wholePath(d), now, now) // fails harmlessly on a read-only disk
	if info, err := r.file.Stat(); err == nil {
		s.stamps[d] = touched{reported: r.stamp, onDisk: Stamp{info: info}}
	}
}

// Evict deletes a whole blob, unless it has been replaced by a version other than stamp.
func (s *Store) Evict(d Digest, stamp Stamp) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stamps[d].reported.Equal(stamp) {
		s.remove(d)
	}
}
