package blobs

import (
	"context"
	"io"
	"os"
)

// An unnamed download is of a blob whose digest is known only at its end. Until then, readers find
// it by a provisional key. It is never resumed, because nothing could verify what a crash has left.

// BeginUnnamed starts an unnamed download, and returns it with a reader. If one with that key is
// running, it returns only a reader. The download needs no size, but readers wait for one.
func (s *Store) BeginUnnamed(ctx context.Context, key Digest) (*Download, *Reader, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if running := s.downloads[key]; running != nil {
		r, err := running.open(ctx)
		return nil, r, err
	}
	s.forget(s.parts, key)
	if err := os.Remove(s.partPath(key)); err != nil && !os.IsNotExist(err) {
		return nil, nil, err
	}
	l, err := newDownload(s, key)
	if err != nil {
		return nil, nil, err
	}
	r, err := l.open(ctx)
	if err != nil {
		l.file.Close()
		return nil, nil, err
	}
	l.unnamed, s.downloads[key] = true, l
	return l, r, nil
}

// Sum returns the digest of the bytes written so far.
func (l *Download) Sum() Digest { return Digest(l.hash.Sum(nil)) }

// FinishUnnamed stores an unnamed download under its Sum, and calls stored. Readers get the last
// byte only then, so that their next request finds the blob. After an error, the caller must call
// Fail.
func (l *Download) FinishUnnamed(stored func()) error {
	if l.size >= 0 && l.have != l.size {
		return io.ErrUnexpectedEOF
	}
	l.change(func() { l.size = l.have })
	return l.persist(l.Sum(), func() {
		stored()
		l.store.mu.Lock()
		defer l.store.mu.Unlock()
		delete(l.store.downloads, l.digest)
	})
}

// unsizedShare is the inverse of the share of the store that downloads without a size may take.
// Endless ones must not evict everything.
const unsizedShare = 4

// reserveUnsized makes room for n more bytes of a download without a size.
func (l *Download) reserveUnsized(n int64) error {
	if !l.store.Fits(unsizedShare * (l.store.unsizedBytes() + n)) {
		return ErrNoRoom
	}
	err := l.store.reserve(n)
	if err == nil {
		l.reserved += n
	}
	return err
}

func (s *Store) unsizedBytes() (total int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range s.downloads {
		l.mu.Lock()
		if l.unnamed && l.size < 0 {
			total += l.have
		}
		l.mu.Unlock()
	}
	return total
}
