package blobs

import (
	"fmt"
	"io"
)

// step is how many bytes are reserved at once. The whole size is not, because a peer may have
// made it up.
const step = 8 << 20

// put appends bytes without hashing them.
func (l *Download) put(b []byte) (int, error) {
	if l.unnamed && l.size < 0 {
		if err := l.reserveUnsized(int64(len(b))); err != nil {
			return 0, err
		}
	} else if l.have+int64(len(b)) > l.size {
		return 0, fmt.Errorf("more than %d bytes: %w", l.size, ErrWrong)
	}
	if err := l.Rehash(); err != nil {
		return 0, err
	}
	l.checkDiscarded(b)
	if l.window != nil {
		if err := l.putWindow(b); err != nil {
			return 0, err
		}
		return len(b), nil
	}
	for l.have+int64(len(b)) > l.reserved {
		more := min(step, l.size-l.reserved)
		if err := l.store.reserve(more); err != nil {
			return 0, err
		}
		l.reserved += more
	}
	n, err := l.file.WriteAt(b, l.have)
	l.change(func() { l.have += int64(n) })
	return n, noRoom(err)
}

// accept releases the bytes written so far to clients.
func (l *Download) accept() {
	if full := int(l.have / PartSize); l.hash != nil && l.have%PartSize == 0 && full > l.states.Len() {
		l.states.Add(stateOf(l.hash))
	}
	l.change(func() { l.accepted = l.have })
}

// hasDigest reports whether the bytes written so far have the digest of the blob.
func (l *Download) hasDigest() bool { return l.verified || Digest(l.hash.Sum(nil)) == l.digest }

// Restart rewinds to the start, and forgets the size.
func (l *Download) Restart() error {
	err := l.Back(0)
	l.change(func() { l.size = -1 })
	return err
}

// Back rewinds to the end of an earlier part. Readers that have read further get an error.
func (l *Download) Back(parts int) error {
	if err := l.Rehash(); err != nil {
		return err
	}
	var s State
	if parts > 0 {
		s = l.states.list[parts-1]
	}
	l.hash = hashFrom(s, parts)
	l.states.cut(parts)
	l.rewind(int64(parts) * PartSize)
	return nil
}

// rewind drops the bytes from offset to on.
func (l *Download) rewind(to int64) {
	l.pending, l.verified = 0, false
	l.change(func() {
		l.rewinds, l.before = append(l.rewinds, to), max(l.before, l.have)
		l.have, l.accepted = to, min(l.accepted, to)
		l.discarded = 0
		if l.window != nil {
			l.window.floor = min(l.window.floor, to)
		}
	})
}

// Rehash hashes what an earlier run has left. Other methods do that when they need to.
func (l *Download) Rehash() error {
	if l.hash != nil {
		return nil
	}
	h, err := l.states.addFrom(io.NewSectionReader(l.file, 0, l.have))
	if err == nil {
		l.hash = h
	}
	return err
}
