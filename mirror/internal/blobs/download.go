package blobs

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"sync"

	"github.com/tapestry-dolr/tapestry/internal/base/atomicfile"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// ErrWrong reports that the bytes of a blob do not match its digest.
var ErrWrong = errors.New("the bytes do not have the SHA-256 that was asked for")

// Download is a blob that is being written, from its start to its end. One goroutine calls the
// methods that modify it, and finally Finish or Fail.
type Download struct {
	store  *Store
	digest Digest
	file   *os.File
	path   string    // of file; the store's lock guards it
	hash   hash.Hash // nil until the bytes of an earlier run have been hashed
	states *States   // after each accepted part

	window   *window // replaces file in a transient download
	pending  int64   // bytes at the end that hash has not read
	verified bool    // the last part was committed
	unnamed  bool    // digest is a provisional key; see unnamed.go

	mu        sync.Mutex
	changed   job.Broadcast
	have      int64
	accepted  int64   // bytes that clients may read
	discarded int64   // the end of the bytes that Discard has dropped, while they may be right
	rewinds   []int64 // the offset of each rewind
	before    int64   // the largest offset before a rewind
	reserved  int64   // in the store
	size      int64   // -1 until it is known
	right     bool    // the digest was checked
	ended     bool
	err       error // the cause of the failure
}

func newDownload(s *Store, d Digest) (*Download, error) {
	if err := s.makeDirs(); err != nil {
		return nil, noRoom(err)
	}
	f, err := atomicfile.OpenFile(s.partPath(d), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, noRoom(err)
	}
	l := &Download{store: s, digest: d, file: f, path: f.Name(), hash: sha256.New(), states: NewStates(), size: -1}
	if l.have, err = f.Seek(0, io.SeekEnd); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	if l.have > 0 {
		l.hash, l.reserved = nil, l.have
	}
	return l, nil
}

// change runs f, and wakes those who wait for a change.
func (l *Download) change(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
	l.changed.Notify()
}

// Have returns the number of bytes written.
func (l *Download) Have() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.have
}

// knownSize returns the size of the blob, or -1 if that is not known yet.
func (l *Download) knownSize() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.size
}

// States returns the states after the accepted parts. The list grows during the download.
func (l *Download) States() *States { return l.states }

// SetSize sets the size of the blob. It may be called again with the same size.
func (l *Download) SetSize(size int64) error {
	l.mu.Lock()
	known, have := l.size, l.have
	l.mu.Unlock()
	changed := known >= 0 && known != size
	switch {
	case size < 0 || have > size || changed:
		return fmt.Errorf("size %d, and it was %d with %d bytes here: %w", size, known, have, ErrWrong)
	case known == size:
		return nil
	}
	if l.window == nil && !l.store.Fits(size) {
		return ErrNoRoom
	}
	l.change(func() { l.size = size })
	return nil
}

// Write appends bytes to the blob. Readers get them at once.
func (l *Download) Write(b []byte) (written int, err error) {
	for len(b) > 0 && err == nil {
		var n int
		n, err = l.put(b[:min(int64(len(b)), PartSize-l.have%PartSize)])
		if n > 0 {
			l.hash.Write(b[:n])
		}
		l.accept()
		b, written = b[n:], written+n
	}
	return written, err
}

// Complete reports whether the bytes written so far are the whole blob, and if so sets the size.
func (l *Download) Complete() (bool, error) {
	if err := l.Rehash(); err != nil || !l.hasDigest() {
		return false, err
	}
	l.change(func() { l.size = l.have })
	return true, nil
}

// Finish verifies the digest and adds the blob to the store. After an error, the caller must
// rewind the download or call Fail.
func (l *Download) Finish() error {
	if err := l.check(); err != nil {
		return err
	}
	l.change(func() { l.right = true }) // readers need not wait for the disk
	if l.window != nil {
		l.store.endTransient(l)
		l.change(func() { l.ended = true })
		return nil
	}
	return l.persist(l.digest, func() {})
}

// persist adds the complete file to the store as the blob d, and calls stored before it ends.
func (l *Download) persist(d Digest, stored func()) error {
	err := l.file.Truncate(l.size)        // more was here if it went back
	if err == nil && l.size >= PartSize { // Users verify a blob after a restart, which is quick for a small one.
		err = noRoom(l.file.Sync()) // else a power failure could leave other bytes under the digest
	}
	if err == nil {
		_ = l.store.KeepStates(d, l.states) // else the blob is read again for them
		err = l.store.finish(l, d)
	}
	if err != nil {
		return err
	}
	stored()
	l.change(func() { l.right, l.ended = true, true })
	return l.file.Close()
}

func (l *Download) check() error {
	if l.have != l.size {
		return io.ErrUnexpectedEOF
	}
	if err := l.Rehash(); err != nil {
		return err
	}
	if !l.hasDigest() {
		return ErrWrong
	}
	return nil
}

// Fail ends the download, and readers get the error. The data is kept for the next download,
// unless it is corrupt or there was no room.
func (l *Download) Fail(cause error) {
	keep := l.window == nil && !l.unnamed && !errors.Is(cause, ErrWrong) && !errors.Is(cause, ErrNoRoom)
	if keep && l.before > l.have {
		keep = l.file.Truncate(l.have) == nil
	}
	if l.window != nil {
		l.store.endTransient(l)
	} else {
		l.file.Close()
		l.store.abort(l, keep)
	}
	l.states.End(cause)
	l.change(func() { l.ended, l.err = true, cause })
}

// Size waits until the size is known.
func (l *Download) Size(ctx context.Context) (int64, error) {
	var size int64
	err := l.await(ctx, func() bool {
		size = l.size
		return size >= 0
	})
	return size, err
}

// await waits until ready returns true, the download ends, or ctx is done.
func (l *Download) await(ctx context.Context, ready func() bool) (err error) {
	over := func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		err = l.err
		return ready() || l.ended || err != nil
	}
	if !l.changed.Await(ctx, over) {
		return context.Cause(ctx)
	}
	return err
}

// open returns a reader that follows the download.
func (l *Download) open(ctx context.Context) (*Reader, error) {
	var f *os.File
	if l.window == nil {
		var err error
		if f, err = atomicfile.OpenFile(l.path, os.O_RDONLY, 0); err != nil {
			return nil, err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return &Reader{file: f, size: -1, from: l, ctx: ctx, rewinds: len(l.rewinds)}, nil
}
