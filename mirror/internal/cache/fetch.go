package cache

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

const (
	// stallTime is how long a source may send nothing. A machine that itself receives the file from
	// another one has that much longer for each machine before it.
	stallTime = 4 * time.Second
	// chunk is how much is written at once.
	chunk = 256 << 10
)

// source is an origin that sends a file from some byte on.
type source struct {
	io.ReadCloser
	size int64 // of the whole file
}

// fetch gets a file and ends its download. It goes on if the client hangs up: others want the file,
// too.
func (c *Cache) fetch(l *blobs.Download, b Blob) {
	c.Reannounce(b.Digest)
	err := c.receive(l, b)
	for try := 1; errors.Is(err, blobs.ErrWrong) && try < wrongTries; try++ { // other machines may have the right bytes
		if err = l.Restart(); err == nil {
			err = c.receive(l, b)
		}
	}
	if err != nil {
		l.Fail(err)
		c.reannounce(b.Digest)
		logger.Infow("a file was not received", "sha256", b.Digest, "error", err)
	}
}

// receive gets a file, from one source after the other if need be. If it is wrong in the end, the
// machines that have sent some of it are not asked again for a while.
func (c *Cache) receive(l *blobs.Download, b Blob) error {
	s := search{Cache: c, blob: b, digest: b.Digest, download: l}
	defer s.release()
	defer c.feeding.arrived(b.Digest)
	err := s.receive(c.ctx)
	if err == nil {
		if right, _ := l.Complete(); right && b.Done != nil {
			b.Done()
		}
		err = l.Finish()
	}
	if errors.Is(err, blobs.ErrWrong) {
		for _, p := range s.senders {
			c.wrong.note(p)
		}
	}
	return err
}

func (s *search) receive(ctx context.Context) error {
	for {
		near, from, err := s.next(ctx)
		switch {
		case err != nil:
			return s.beyond(err)
		case near != nil:
			s.feeding.follows(s.digest, near.hops)
			err = s.gather(ctx, near)
		default:
			err = s.copy(from)
			from.Close()
			if !errors.Is(err, ErrUnavailable) {
				return err
			}
			s.originErr = err
		}
		if err == nil || errors.Is(err, blobs.ErrNoRoom) || errors.Is(err, blobs.ErrWrong) || ctx.Err() != nil {
			return err
		}
		logger.Infow("the source of a file has failed, another one is asked", "sha256", s.digest, "error", err)
	}
}

// beyond says what it means if the origin has nothing after what is here, as after a restart: the
// file is complete, or what is here is wrong.
func (s *search) beyond(err error) error {
	if !errors.Is(err, ErrRange) || s.download.Have() == 0 {
		return err
	}
	if right, failed := s.download.Complete(); failed != nil || right {
		return failed
	}
	return fmt.Errorf("%d bytes are here, and the origin has not so many: %w", s.download.Have(), blobs.ErrWrong)
}

// copy writes what an origin sends, until the file is complete.
func (s *search) copy(from source) error {
	l := s.download
	if from.size < 0 {
		return ErrNoSize
	}
	if err := l.SetSize(from.size); err != nil {
		return err
	}
	b := make([]byte, min(chunk, from.size+1))
	for l.Have() < from.size {
		n, err := from.Read(b)
		if n > 0 {
			if _, err := l.Write(b[:n]); err != nil {
				return err
			}
		}
		if err != nil && l.Have() < from.size {
			return fmt.Errorf("cut off after %d of %d bytes: %w", l.Have(), from.size, err)
		}
	}
	return nil
}

// fromOrigin gets a few bytes from the origin.
func (s *search) fromOrigin(want span) ([]byte, error) {
	ctx, cancel := context.WithTimeout(s.ctx, slowTime)
	defer cancel()
	from, _, err := s.openOrigin(ctx, s.blob, want)
	if err != nil {
		return nil, err
	}
	defer from.Close()
	data := make([]byte, want.to-want.from)
	_, err = io.ReadFull(from, data)
	return data, err
}
