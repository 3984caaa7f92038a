package cache

import (
	"bytes"
	"errors"
	"fmt"

	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// sink is a download's file as a transfer.Sink.
//
// The file may end with a part of a chunk from the origin, which clients have already read. Peers
// send whole chunks, so the sink compares those bytes instead of replacing them.
type sink struct {
	file   *blobs.Download
	proven bool  // see transfer.Sink
	offset int64 // of the next Append
	used   bool  // the peers have set the size
	// plausible reports whether a size that peers have not proven may be used.
	plausible func(size int64) bool
}

// SetSize implements transfer.Sink.
func (s *sink) SetSize(size int64, proven bool) error {
	if s.proven = proven; !proven && !s.plausible(size) {
		return fmt.Errorf("%w: the size of %d bytes is not confirmed", transfer.ErrNoPeers, size)
	}
	err := s.file.SetSize(size)
	if errors.Is(err, blobs.ErrWrong) && !proven {
		return fmt.Errorf("%w: the peer reports another size", transfer.ErrNoPeers)
	}
	s.used = err == nil
	return err
}

// Rewind implements transfer.Sink.
func (s *sink) Rewind(chunks int) error {
	s.offset = int64(chunks) * blobs.PartSize
	if s.file.Discard(); s.file.Have() < s.offset+blobs.PartSize {
		return nil
	}
	return s.file.Back(chunks)
}

// Append implements transfer.Sink.
func (s *sink) Append(p []byte) error {
	if overlap := min(s.file.Have()-s.offset, int64(len(p))); overlap > 0 {
		held := make([]byte, overlap)
		if _, err := s.file.ReadAt(held, s.offset); err != nil {
			return err
		}
		switch {
		case bytes.Equal(held, p[:overlap]):
			p, s.offset = p[overlap:], s.offset+overlap
		case !s.proven || s.offset%blobs.PartSize != 0:
			return fmt.Errorf("%w: the peer contradicts the origin", transfer.ErrNoPeers)
		default:
			if err := s.file.Back(int(s.offset / blobs.PartSize)); err != nil {
				return err
			}
		}
	}
	s.offset += int64(len(p))
	return s.file.Append(p)
}

// Commit implements transfer.Sink.
func (s *sink) Commit(after transfer.State) error { return s.file.Commit(blobs.State(after)) }

// ReadAt implements transfer.Sink.
func (s *sink) ReadAt(p []byte, off int64) (int, error) { return s.file.ReadAt(p, off) }
