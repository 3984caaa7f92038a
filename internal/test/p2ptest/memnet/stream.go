package memnet

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"os"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
)

var errWriteClosed = errors.New("write on closed stream")

// A stream is one end of a stream. Its unexported methods require Network.mu.
type stream struct {
	conn     *conn
	remote   *stream
	outbound bool // this end opened the stream
	changed  *sync.Cond

	received bytes.Buffer
	eof      bool  // the remote end has closed its write side
	readErr  error // set when the read side is reset
	writeErr error // set when the write side is reset or closed
	unread   int   // bytes written here for which the remote end has not returned credit
	consumed int   // bytes read here for which no credit has been returned

	readDeadline, writeDeadline time.Time
}

func newStream(c *conn) *stream { return &stream{conn: c, changed: sync.NewCond(c.changed.L)} }

// send applies a change to the remote end of the stream when it arrives there.
func (s *stream) send(change func(remote *stream)) {
	s.conn.send(func() {
		change(s.remote)
		s.remote.update()
	})
}

// update wakes blocked calls, and releases the stream once both directions have ended.
func (s *stream) update() {
	s.changed.Broadcast()
	drained := s.readErr != nil || (s.eof && s.received.Len() == 0)
	if _, open := s.conn.streams[s]; !open || !drained || s.writeErr == nil {
		return
	}
	delete(s.conn.streams, s)
	if s.outbound {
		s.conn.opened--
		s.conn.changed.Broadcast()
	}
}

// wait blocks until the stream changes or the deadline passes.
func (s *stream) wait(deadline time.Time) {
	if !deadline.IsZero() {
		defer time.AfterFunc(time.Until(deadline), func() { broadcast(s.changed) }).Stop()
	}
	s.changed.Wait()
}

func expired(deadline time.Time) error {
	if !deadline.IsZero() && !time.Now().Before(deadline) {
		return os.ErrDeadlineExceeded
	}
	return nil
}

func (s *stream) Read(p []byte) (int, error) {
	s.changed.L.Lock()
	defer s.changed.L.Unlock()
	for {
		if s.readErr == nil && s.eof && s.received.Len() == 0 {
			return 0, io.EOF
		}
		if err := cmp.Or(s.readErr, s.conn.err, expired(s.readDeadline)); err != nil {
			return 0, err
		}
		if s.received.Len() > 0 || len(p) == 0 {
			break
		}
		s.wait(s.readDeadline)
	}
	n, _ := s.received.Read(p)
	if s.received.Len() == 0 { // An idle stream would keep the size of its largest burst.
		s.received = bytes.Buffer{}
	}
	s.consumed += n
	if credit := s.consumed; credit >= streamWindow/4 {
		s.consumed = 0
		s.send(func(remote *stream) { remote.unread -= credit })
	}
	s.update()
	return n, nil
}

func (s *stream) Write(p []byte) (int, error) {
	s.changed.L.Lock()
	defer s.changed.L.Unlock()
	for written := 0; ; {
		if err := cmp.Or(s.writeErr, s.conn.err, expired(s.writeDeadline)); err != nil {
			return written, err
		}
		if data := bytes.Clone(p[written:min(len(p), written+streamWindow-s.unread)]); len(data) > 0 {
			written += len(data)
			s.unread += len(data)
			s.send(func(remote *stream) { remote.received.Write(data) })
		}
		if written == len(p) {
			return written, nil
		}
		s.wait(s.writeDeadline)
	}
}

func (s *stream) CloseWrite() error {
	s.changed.L.Lock()
	defer s.changed.L.Unlock()
	if s.writeErr == nil {
		s.writeErr = errWriteClosed
		s.send(func(remote *stream) { remote.eof = true })
		s.update()
	}
	return nil
}

func (s *stream) CloseRead() error {
	s.changed.L.Lock()
	defer s.changed.L.Unlock()
	s.resetRead(network.StreamNoError)
	return nil
}

func (s *stream) Close() error { return errors.Join(s.CloseRead(), s.CloseWrite()) }
func (s *stream) Reset() error { return s.ResetWithError(network.StreamNoError) }

// ResetWithError aborts both directions. As in QUIC, the remote end loses what it has not read.
func (s *stream) ResetWithError(code network.StreamErrorCode) error {
	s.changed.L.Lock()
	defer s.changed.L.Unlock()
	s.resetRead(code)
	s.resetWrite(&network.StreamError{ErrorCode: code})
	return nil
}

// resetRead discards further data, and makes the remote end's writes fail.
func (s *stream) resetRead(code network.StreamErrorCode) {
	if s.readErr != nil || s.conn.err != nil {
		return
	}
	s.readErr = &network.StreamError{ErrorCode: code}
	s.send(func(remote *stream) {
		if remote.writeErr == nil {
			remote.resetWrite(&network.StreamError{ErrorCode: code, Remote: true})
		}
	})
	s.update()
}

// resetWrite makes writes fail with err, and resets the remote end's read side.
func (s *stream) resetWrite(err *network.StreamError) {
	if s.conn.err != nil {
		return
	}
	s.writeErr = err
	s.send(func(remote *stream) {
		if remote.readErr == nil && !(remote.eof && remote.received.Len() == 0) {
			remote.readErr = &network.StreamError{ErrorCode: err.ErrorCode, Remote: true}
		}
	})
	s.update()
}

func (s *stream) SetDeadline(t time.Time) error {
	return errors.Join(s.SetReadDeadline(t), s.SetWriteDeadline(t))
}

func (s *stream) SetReadDeadline(t time.Time) error  { return s.setDeadline(&s.readDeadline, t) }
func (s *stream) SetWriteDeadline(t time.Time) error { return s.setDeadline(&s.writeDeadline, t) }

func (s *stream) setDeadline(deadline *time.Time, t time.Time) error {
	s.changed.L.Lock()
	defer s.changed.L.Unlock()
	*deadline = t
	s.changed.Broadcast()
	return nil
}
