package blobs

import (
	"context"
	"crypto/sha256"
	"errors"
	"io/fs"
	"maps"
	"time"
)

// A transient download is not stored. It passes through a window in memory, at the pace of its
// readers, so that machines can share the download of a blob for which they have no room.

const (
	windowSize = 8 << 20
	maxWindows = 12
	// followerWait is how long followers may delay a transient download, in addition to half of its
	// duration.
	followerWait = 5 * time.Second
	// graceInterval is how often a paused download asks whether a follower is still expected.
	graceInterval = 250 * time.Millisecond
)

var errAbandoned = errors.New("nobody reads the transient download")

// A window holds the latest bytes of a transient download. Download.mu guards it.
type window struct {
	ctx     context.Context
	ring    []byte
	floor   int64             // the first byte that is still here
	readers map[*Reader]int64 // the offsets of those that the download waits for
	owner   *Reader
	began   time.Time
	grace   time.Time     // until then, byte 0 is kept for a follower that has not come yet
	delayed time.Duration // by followers

	expected func() bool // see ExpectFollower
}

// BeginTransient begins a download that is not stored, and returns the reader that sets its pace.
// The download keeps its first bytes for up to grace, or until a reader calls Follow. It fails when
// ctx is done or all such readers are closed.
//
// The error is fs.ErrExist if the blob is being downloaded, and ErrNoRoom if too many transient
// downloads are running.
func (s *Store) BeginTransient(ctx, readerCtx context.Context, d Digest, grace time.Duration) (*Download, *Reader, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.downloads[d] != nil {
		return nil, nil, fs.ErrExist
	}
	if s.windows == maxWindows {
		return nil, nil, ErrNoRoom
	}
	l := &Download{store: s, digest: d, hash: sha256.New(), states: NewStates(), size: -1}
	r := &Reader{size: -1, from: l, ctx: readerCtx}
	l.window = &window{ctx: ctx, readers: map[*Reader]int64{r: 0}, owner: r, began: time.Now(), grace: time.Now().Add(grace)}
	s.downloads[d] = l
	s.windows++
	return l, r, nil
}

// ExpectFollower makes a transient download pause for its grace period only while expected returns
// true. Call it before the first write.
func (l *Download) ExpectFollower(expected func() bool) { l.window.expected = expected }

// endTransient forgets a transient download. Its readers can still drain the window.
func (s *Store) endTransient(l *Download) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.downloads, l.digest)
	s.windows--
}

// IsTransient reports whether a blob is being downloaded without being stored.
func (s *Store) IsTransient(d Digest) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.downloads[d] != nil && s.downloads[d].window != nil
}

// Transient reports whether r reads a transient download. Such a reader has no File, and fails with
// ErrNoRoom if the bytes that it needs are gone.
func (r *Reader) Transient() bool { return r.from != nil && r.from.window != nil }

// Retains reports whether the bytes from offset on have not left the window of a transient
// download. It is always true for other blobs.
func (r *Reader) Retains(offset int64) bool {
	if !r.Transient() {
		return true
	}
	r.from.mu.Lock()
	defer r.from.mu.Unlock()
	return offset >= r.from.window.floor
}

// Follow makes a transient download wait for r to read from offset on, unless r is too slow.
func (r *Reader) Follow(offset int64) {
	if r.Transient() {
		r.from.change(func() { r.from.window.readers[r], r.from.window.grace = offset, time.Time{} })
	}
}

// readWindow fills b with bytes that have arrived.
func (r *Reader) readWindow(b []byte) (n int, err error) {
	w := r.from.window
	r.from.change(func() {
		switch {
		case r.at < w.floor:
			err = ErrNoRoom
		case r.at+int64(len(b)) > max(r.from.have, r.from.discarded): // rewound meanwhile
			err = ErrWrong
		default:
			w.read(b, r.at)
			if _, ok := w.readers[r]; ok {
				w.readers[r] = r.at + int64(len(b))
			}
			n = len(b)
		}
	})
	return n, err
}

func (w *window) read(b []byte, off int64) {
	if len(b) > 0 {
		n := copy(b, w.ring[off%int64(len(w.ring)):])
		copy(b[n:], w.ring)
	}
}

// putWindow appends at most one part, once the readers no longer need the bytes that it replaces.
func (l *Download) putWindow(b []byte) error {
	w, floor := l.window, max(l.have+int64(len(b))-windowSize, 0)
	var asked time.Time
	for {
		began := time.Now()
		l.mu.Lock()
		changed, abandoned := l.changed.Next(), len(w.readers) == 0
		wait, forFollower := w.mustWait(floor)
		inGrace := floor > 0 && began.Before(w.grace)
		if wait == 0 {
			w.floor = max(w.floor, floor)
		}
		l.mu.Unlock()
		if abandoned {
			return errAbandoned
		}
		if wait == 0 {
			break
		}
		if inGrace && wait <= graceInterval && w.expected != nil && time.Since(asked) >= graceInterval {
			if !w.expected() {
				l.change(func() { w.grace = time.Time{} })
			}
			asked = time.Now()
		}
		select {
		case <-changed:
		case <-time.After(wait):
		case <-w.ctx.Done():
			return context.Cause(w.ctx)
		}
		if forFollower {
			w.delayed += time.Since(began)
		}
	}
	l.change(func() {
		if size := int(min(l.size, windowSize)); len(w.ring) != size { // the size changes only at offset 0
			w.ring = make([]byte, size)
		}
		if len(b) > 0 {
			n := copy(w.ring[l.have%int64(len(w.ring)):], b)
			copy(w.ring, b[n:])
		}
		l.have += int64(len(b))
	})
	return nil
}

// mustWait returns how long to wait, at most, before the bytes below floor may be replaced. It
// gives up on followers that have used up their time.
func (w *window) mustWait(floor int64) (wait time.Duration, forFollower bool) {
	if at, ok := w.readers[w.owner]; ok && at < floor {
		return time.Hour, false
	}
	if wait := time.Until(w.grace); floor > 0 && wait > 0 {
		return min(wait, graceInterval), false
	}
	budget := followerWait + time.Since(w.began)/2 - w.delayed
	for _, at := range w.readers { // unordered: any will do
		if at < floor && budget > time.Millisecond {
			return budget, true
		}
	}
	maps.DeleteFunc(w.readers, func(_ *Reader, at int64) bool { return at < floor })
	return 0, false
}
