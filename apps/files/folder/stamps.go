package folder

import (
	"crypto/sha256"
	"encoding/binary"
	"io/fs"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/files/filestat"
)

// Two writes can leave a file with the same times if they are less than a tick apart. The kernel's
// clock is coarse, and some file systems round it further, to whole seconds.
const (
	fineTick   = 20 * time.Millisecond
	coarseTick = 2*time.Second + fineTick
)

// An inode identifies a file and its latest change. It is zero if the system does not report it.
type inode filestat.Version

func inodeOf(info fs.FileInfo) inode {
	if !filestat.Exact { // An update must notice even the edits that restore the modification time.
		return inode{}
	}
	return inode(filestat.VersionOf(info))
}

func (i inode) tick() time.Duration {
	if i.Changed%1e9 == 0 {
		return coarseTick
	}
	return fineTick
}

// settled reports whether a write after now would show in the change time.
func (i inode) settled(now time.Time) bool {
	return i != inode{} && now.Sub(time.Unix(0, i.Changed)).Abs() > i.tick()
}

// A stamp says that the file with a certain inode, size and times has a certain digest. It is a
// hash of all these.
type stamp [8]byte

func stampOf(o *occupant, e *Entry) stamp {
	b := append(make([]byte, 0, 64), e.SHA256[:]...)
	for _, field := range [...]int64{int64(o.inode.Number), o.inode.Changed, o.modTime.UnixNano(), o.size} {
		b = binary.BigEndian.AppendUint64(b, uint64(field))
	}
	sum := sha256.Sum256(b)
	return stamp(sum[:])
}

// A stampSet saves an update from reading the files that it keeps. It never decides that a file may
// be deleted or replaced.
type stampSet struct {
	tree    *tree
	current map[stamp]bool // false for the recorded stamps that this run has not seen
	written time.Time      // of the latest stamp from stampWritten
}

// load starts the set from the result of an earlier run's encode.
func (s *stampSet) load(encoded []byte) {
	const size = len(stamp{})
	s.current = make(map[stamp]bool, len(encoded)/size)
	for ; len(encoded) >= size; encoded = encoded[size:] {
		s.current[stamp(encoded)] = false
	}
}

// encode returns the stamps that this run has seen. It first waits until any further write would
// invalidate them.
func (s *stampSet) encode() []byte {
	time.Sleep(time.Until(s.written.Add(fineTick)))
	encoded := make([]byte, 0, len(s.current)*len(stamp{}))
	for st, current := range s.current {
		if current {
			encoded = append(encoded, st[:]...)
		}
	}
	return encoded
}

// confirm reports whether o is known to have the content of e, and keeps that on record.
func (s *stampSet) confirm(o *occupant, e *Entry) bool {
	st := stampOf(o, e)
	_, known := s.current[st]
	if known {
		s.current[st] = true
	}
	return known
}

// identify is like tree.read for an occupant that may equal e, but uses and adds stamps.
func (s *stampSet) identify(o *occupant, e *Entry) error {
	if e.Kind != File {
		return s.tree.read(o)
	}
	if s.confirm(o, e) {
		o.sum = e.SHA256
		return nil
	}
	began := time.Now()
	err := s.tree.read(o)
	if o.equals(*e) && o.inode.settled(began) {
		s.current[stampOf(o, e)] = true
	}
	return err
}

// stampWritten adds the stamp of an entry that has just been put in place. The stamp misses an edit
// of the same size within that tick of the clock, which only Options.Checksum finds.
func (s *stampSet) stampWritten(e *Entry) {
	if o, err := s.tree.examine(e.Path); err == nil && e.Kind == File && o.inode.tick() == fineTick {
		s.current[stampOf(o, e)] = true
		s.written = time.Now()
	}
}
