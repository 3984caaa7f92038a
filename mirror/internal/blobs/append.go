package blobs

import (
	"bytes"
	"fmt"
	"io/fs"
	"slices"
)

// The methods in this file are for callers that hash the bytes themselves.

// Append adds unverified bytes of one part without hashing them. Commit or Discard must follow
// before Write is used again. Peers may read the bytes at once, except the last one of the part.
func (l *Download) Append(b []byte) error {
	n, err := l.put(b)
	l.pending += int64(n)
	return err
}

// Commit accepts the current part, which must be complete. after is the state after it, or the
// digest if the part is the last one.
func (l *Download) Commit(after State) error {
	l.pending = 0
	switch {
	case l.have == l.size && Digest(after) != l.digest, l.have < l.size && l.have%PartSize != 0:
		return fmt.Errorf("commit after %d of %d bytes: %w", l.have, l.size, ErrWrong)
	case l.have == l.size:
		l.verified = true
	default:
		l.hash = hashFrom(after, int(l.have/PartSize))
		l.states.Add(after)
	}
	l.change(func() { l.accepted = l.have })
	return nil
}

// Discard drops the bytes that have been appended but not committed. Peers that have read them can
// continue if the next source sends the same ones, so a chain survives a change of source.
func (l *Download) Discard() {
	if l.pending == 0 {
		return
	}
	l.change(func() {
		l.discarded = max(l.discarded, l.have)
		l.before = max(l.before, l.have)
		l.have -= l.pending
	})
	l.pending = 0
}

// checkDiscarded fails the readers of discarded bytes unless b, which replaces them, is equal.
func (l *Download) checkDiscarded(b []byte) {
	if l.discarded <= l.have {
		return
	}
	old := make([]byte, min(int64(len(b)), l.discarded-l.have))
	if _, err := l.ReadAt(old, l.have); err != nil || !bytes.HasPrefix(b, old) {
		l.change(func() {
			l.rewinds = append(l.rewinds, l.have)
			l.discarded = 0
		})
	}
}

// Reach returns the number of bytes that peers may have read. It exceeds Have after Discard.
func (l *Download) Reach() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.have, l.discarded)
}

// Resume drops an incomplete last part that an earlier run has left, and returns the states after
// the complete parts.
func (l *Download) Resume() ([]State, error) {
	if err := l.Rehash(); err != nil {
		return nil, err
	}
	if parts := l.have / PartSize; l.accepted <= parts*PartSize && l.have%PartSize != 0 {
		if err := l.Back(int(parts)); err != nil {
			return nil, err
		}
	}
	return l.states.List(), nil
}

// ReadAt reads bytes that are here, or were here before Back.
func (l *Download) ReadAt(b []byte, off int64) (int, error) {
	if l.window == nil {
		return l.file.ReadAt(b, off)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if off < l.window.floor || off+int64(len(b)) > max(l.have, l.discarded) {
		return 0, fs.ErrNotExist
	}
	l.window.read(b, off)
	return len(b), nil
}

// List returns a copy of the states that are known.
func (s *States) List() []State { return slices.Clone(s.known()) }
