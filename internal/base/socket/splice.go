package socket

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	pool "github.com/libp2p/go-buffer-pool"
	"golang.org/x/sync/semaphore"
)

// A Duplex is a connection whose directions end separately.
type Duplex interface {
	net.Conn
	CloseWrite() error
}

// A Sink is a writer that can take data without blocking.
type Sink interface {
	io.Writer
	// TryWrite writes as much of p as it can immediately, and returns that length. It leaves errors
	// to the next Write, and must not call the source of the data.
	TryWrite(p []byte) int
}

// A source is a connection that can write its data to a Sink without a buffer in between.
type source interface {
	CopyTo(Sink) (readErr, writeErr error)
}

// lingerTimeout bounds the delivery of the remaining data from an end that no longer reads.
const lingerTimeout = 10 * time.Second

// Splice copies between a and b until both directions have ended or ctx is done, and closes them.
// A failure, or the death of this process, resets each TCP connection that has not been given all
// its data, so that truncated data does not look complete.
func Splice(ctx context.Context, a, b *End) {
	ResetOnClose(a.raw, true)
	ResetOnClose(b.raw, true)
	abort := func() {
		closeAbruptly(a.raw)
		closeAbruptly(b.raw)
	}
	if ctx.Err() != nil { // Data that is waiting must not reach a peer that was forbidden during the dial.
		abort()
		return
	}
	defer context.AfterFunc(ctx, abort)()
	var sendErr error
	var sending sync.WaitGroup
	sending.Go(func() { sendErr = relay(b, a, abort) })
	receiveErr := relay(a, b, abort)
	sending.Wait()
	if (sendErr != nil && receiveErr != nil) || a.wasReset() {
		abort()
	}
	a.conn.Close()
	b.conn.Close()
}

// relay copies one direction. It calls abort if src fails. If dst fails, the other direction may
// continue for a while, because a server can reply and close without reading the whole request.
func relay(dst, src *End, abort func()) error {
	var readErr, writeErr error
	if c, ok := src.conn.(source); ok {
		readErr, writeErr = c.CopyTo(dst)
	} else {
		readErr, writeErr = copyPooled(dst, src.conn)
	}
	switch {
	case writeErr != nil && src.Drain:
		_, _ = io.Copy(io.Discard, src.conn) // The other direction notices a failure.
		return writeErr
	case writeErr != nil:
		src.conn.SetWriteDeadline(time.Now().Add(lingerTimeout))
		return writeErr
	case readErr == io.EOF && !src.wasReset():
		ResetOnClose(dst.raw, false) // A reset would discard what a slow reader has yet to receive.
		return dst.conn.CloseWrite()
	}
	abort()
	return readErr
}

// The sizes of a copy buffer. A connection has the large one only while its reads are large.
const (
	smallBuffer = 8 << 10
	largeBuffer = 256 << 10
)

// largeBuffers bounds their number, because a connection may become idle while it has one.
var largeBuffers = semaphore.NewWeighted(256)

func copyPooled(dst io.Writer, src io.Reader) (readErr, writeErr error) {
	small := pool.Get(smallBuffer)
	defer pool.Put(small)
	copyOnce := func(buf []byte) (more bool) {
		var n int
		n, readErr = src.Read(buf)
		if n > 0 {
			_, writeErr = dst.Write(buf[:n])
		}
		return n >= smallBuffer && readErr == nil && writeErr == nil
	}
	for readErr == nil && writeErr == nil {
		if copyOnce(small) && largeBuffers.TryAcquire(1) {
			large := pool.Get(largeBuffer)
			for copyOnce(large) {
			}
			pool.Put(large)
			largeBuffers.Release(1)
		}
	}
	return readErr, writeErr
}

// An End is one connection of a splice.
type End struct {
	// Drain discards this end's data once the other end no longer reads. Otherwise that data stays
	// unread, which resets the connection when it is closed.
	Drain bool

	conn   Duplex
	raw    net.Conn
	socket *Writer
	count  func(bytes float64)
	err    error         // of the last write
	writes atomic.Uint32 // odd during a write
	reset  atomic.Bool
}

// NewEnd returns an End for c. raw is the connection that c wraps, or c itself. count is called
// after each write to c.
func NewEnd(c Duplex, raw net.Conn, count func(bytes float64)) *End {
	return &End{conn: c, raw: raw, socket: NewWriter(raw), count: count}
}

// Write implements Sink.
func (s *End) Write(p []byte) (int, error) {
	n := s.write(s.conn.Write, p)
	return n, s.err
}

// TryWrite implements Sink.
func (s *End) TryWrite(p []byte) int { return s.write(s.socket.TryWrite, p) }

func (s *End) write(write func([]byte) (int, error), p []byte) (n int) {
	if s.err != nil {
		return 0
	}
	s.writes.Add(1)
	defer s.writes.Add(1)
	n, s.err = write(p)
	s.reset.Store(IsError(s.err, syscall.ECONNRESET))
	s.count(float64(n))
	return n
}

// writeReturnTime bounds the wait in wasReset. A write that takes longer is blocked, not reset.
const writeReturnTime = 100 * time.Millisecond

// wasReset reports whether a write has consumed the error of a TCP reset. The kernel reports it
// only once, so reads then end with a regular EOF, after the data that preceded the reset.
func (s *End) wasReset() bool {
	_, isTCP := s.raw.(lingerer)
	current, began := s.writes.Load(), time.Now()
	for isTCP && current%2 == 1 && s.writes.Load() == current && time.Since(began) < writeReturnTime {
		time.Sleep(time.Millisecond)
	}
	return s.reset.Load()
}

// closeAbruptly closes c after a failure. For TCP, ResetOnClose decides whether that is a reset.
func closeAbruptly(c net.Conn) {
	if c, ok := c.(interface{ Reset() error }); ok {
		c.Reset()
	}
	c.Close()
}

// A lingerer is a TCP connection.
type lingerer interface{ SetLinger(seconds int) error }

// ResetOnClose sets whether a TCP connection is reset when it is closed, which the kernel also does
// if the process dies. It ignores other connections.
func ResetOnClose(c net.Conn, reset bool) {
	if tcp, ok := c.(lingerer); ok && reset {
		tcp.SetLinger(0)
	} else if ok {
		tcp.SetLinger(-1)
	}
}

// Reset closes c, so that its peer gets an error instead of an EOF.
func Reset(c net.Conn) {
	ResetOnClose(c, true)
	closeAbruptly(c)
}
