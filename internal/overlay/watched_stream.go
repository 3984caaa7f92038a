package overlay

import (
	"context"
	"os"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/tapestry-dolr/tapestry/internal/overlay/choice"
)

// A watchedStream reports whether its server has responded. A node accepts a stream even if its
// handler hangs, so only the first byte shows that the application works. The stream's protocol is
// unknown, so silence counts only while the caller reads under a deadline, or until the context
// with which it was opened ends.
type watchedStream struct {
	network.Stream
	attempt *choice.Attempt
	caller  context.Context

	ended    atomic.Bool
	timedOut atomic.Bool               // a read or write has; the caller may still go on
	reading  atomic.Bool               // and has begun to while the caller's context was alive
	deadline atomic.Pointer[time.Time] // of reads
}

func (s *watchedStream) Read(p []byte) (int, error) {
	if s.ended.Load() {
		return s.Stream.Read(p)
	}
	if deadline, ok := s.readDeadline(); ok {
		s.attempt.Await(deadline)
	}
	s.reading.Store(s.caller.Err() == nil)
	defer s.reading.Store(false)
	n, err := s.Stream.Read(p)
	switch {
	case n > 0:
		s.end(choice.Answered)
	case os.IsTimeout(err):
		s.timedOut.Store(true)
	case err != nil:
		s.end(choice.Erred)
	}
	return n, err
}

func (s *watchedStream) readDeadline() (time.Time, bool) {
	if d := s.deadline.Load(); d != nil && !d.IsZero() {
		return *d, true
	}
	d, ok := s.caller.Deadline()
	return d, ok && s.caller.Err() == nil
}

func (s *watchedStream) Write(p []byte) (int, error) {
	n, err := s.Stream.Write(p)
	if os.IsTimeout(err) {
		s.timedOut.Store(true)
	} else if err != nil {
		s.end(choice.Erred)
	}
	return n, err
}

func (s *watchedStream) end(result choice.Result) {
	if !s.ended.Swap(true) {
		s.attempt.End(result)
	}
}

// giveUp ends the attempt because the caller reads no more.
func (s *watchedStream) giveUp() {
	deadline, _ := s.caller.Deadline()
	justExpired := s.caller.Err() == context.DeadlineExceeded && time.Since(deadline) < time.Second
	switch {
	case s.timedOut.Load() || (s.reading.Load() && justExpired):
		s.end(choice.TimedOut)
	case s.reading.Load() && s.caller.Err() == context.Canceled:
		s.end(choice.Canceled)
	default:
		s.end(choice.Abandoned)
	}
}

// noteDeadline records a read deadline. One that has passed is how callers interrupt a read.
func (s *watchedStream) noteDeadline(t time.Time) {
	s.deadline.Store(&t)
	if !t.IsZero() && !t.After(time.Now()) {
		s.giveUp()
	}
}

func (s *watchedStream) SetDeadline(t time.Time) error {
	s.noteDeadline(t)
	return s.Stream.SetDeadline(t)
}

func (s *watchedStream) SetReadDeadline(t time.Time) error {
	s.noteDeadline(t)
	return s.Stream.SetReadDeadline(t)
}

func (s *watchedStream) Close() error {
	s.giveUp()
	return s.Stream.Close()
}

func (s *watchedStream) CloseRead() error {
	s.giveUp()
	return s.Stream.CloseRead()
}

func (s *watchedStream) Reset() error {
	s.giveUp()
	return s.Stream.Reset()
}

func (s *watchedStream) ResetWithError(code network.StreamErrorCode) error {
	s.giveUp()
	return s.Stream.ResetWithError(code)
}
