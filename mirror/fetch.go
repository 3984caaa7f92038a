package mirror

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

const (
	// stallTime is how long a source may send nothing. A machine that itself receives the file from
	// another one has that much longer for each machine before it.
	stallTime = 4 * time.Second
	// originTries is how often the origin is asked for the rest of a file after it was cut off.
	originTries = 5
	// chunk is how much is written at once.
	chunk = 256 << 10
)

var errNoSize = errors.New("the origin does not say how large the file is")

// source is an origin that sends a file from some byte on.
type source struct {
	io.Reader
	close func()
	size  int64 // of the whole file
}

// fetch gets a file and ends its download. It goes on if the client hangs up: others want the file,
// too.
func (m *Mirror) fetch(l *blobs.Download, c content) {
	offered := make(chan struct{})
	if !m.group.Go(func() {
		defer close(offered)
		m.offer(c.digest)
	}) {
		close(offered)
	}
	err := m.receive(l, c)
	for try := 1; errors.Is(err, blobs.ErrWrong) && try < wrongTries; try++ { // other machines may have the right bytes
		if err = l.Restart(); err == nil {
			err = m.receive(l, c)
		}
	}
	if err != nil {
		l.Fail(err)
		<-offered
		m.withdraw([]blobs.Digest{c.digest})
		logger.Infow("a file was not received", "sha256", c.digest, "error", err)
	}
}

// receive gets a file, from one source after the other if need be. If it is wrong in the end, the
// machines that have sent some of it are not asked again for a while.
func (m *Mirror) receive(l *blobs.Download, c content) error {
	s := search{Mirror: m, content: c, download: l}
	defer s.release()
	defer m.feeding.arrived(c.digest)
	err := s.receive(m.ctx)
	if err == nil {
		err = l.Finish()
	}
	if errors.Is(err, blobs.ErrWrong) {
		for _, p := range s.senders {
			m.wrong.note(p)
		}
	}
	return err
}

func (s *search) receive(ctx context.Context) error {
	for tries := 0; ; {
		near, from, err := s.next(ctx)
		switch {
		case err != nil:
			return s.beyond(err)
		case near != nil:
			s.feeding.follows(s.digest, near.hops)
			err = s.gather(ctx, near)
		default:
			tries++
			err = s.copy(from)
			from.close()
		}
		if err == nil || errors.Is(err, blobs.ErrNoRoom) || errors.Is(err, blobs.ErrWrong) || ctx.Err() != nil || tries == originTries {
			return err
		}
		logger.Infow("the source of a file has failed, another one is asked", "sha256", s.digest, "error", err)
	}
}

// beyond says what it means if the origin has nothing after what is here, as after a restart: the
// file is complete, or what is here is wrong.
func (s *search) beyond(err error) error {
	var said *OriginError
	if !errors.As(err, &said) || said.Status != http.StatusRequestedRangeNotSatisfiable || s.download.Have() == 0 {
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
	if err := l.SetSize(from.size); err != nil {
		return err
	}
	stalled := time.AfterFunc(stallTime, from.close)
	defer stalled.Stop()
	count := s.meter.received.WithLabelValues(fromOrigin)
	b := make([]byte, min(chunk, from.size+1))
	for l.Have() < from.size {
		stalled.Reset(stallTime)
		n, err := from.Read(b)
		stalled.Stop() // to write may take long
		count.Add(float64(n))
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
	from, err := s.askOrigin(ctx, s.content, want)
	if err != nil {
		return nil, err
	}
	defer from.close()
	data := make([]byte, want.to-want.from)
	n, err := io.ReadFull(from, data)
	s.meter.received.WithLabelValues(fromOrigin).Add(float64(n))
	return data, err
}

// askOrigin asks the origin of a file for some bytes. If want has no end, it is the rest.
func (m *Mirror) askOrigin(ctx context.Context, c content, want span) (source, error) {
	header := c.header.Clone()
	switch {
	case want.to > 0:
		header.Set("Range", want.String())
	case want.from > 0:
		header.Set("Range", fmt.Sprintf("bytes=%d-", want.from))
	}
	ctx, cancel := context.WithCancel(ctx)
	got, err := m.origins.ask(ctx, question{method: http.MethodGet, at: c.origin, header: header})
	if err != nil {
		cancel()
		return source{}, err
	}
	s := source{Reader: got.Body, size: got.ContentLength, close: func() {
		cancel()
		got.Body.Close()
	}}
	if got.StatusCode == http.StatusPartialContent {
		_, whole, _ := strings.Cut(got.Header.Get("Content-Range"), "/")
		s.size, err = strconv.ParseInt(whole, 10, 64)
	} else if want.from > 0 { // it does not send parts
		_, err = io.CopyN(io.Discard, got.Body, want.from)
	}
	if err == nil && s.size < 0 {
		err = errNoSize
	}
	if err != nil {
		s.close()
	}
	return s, err
}
