package tunnel

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	pool "github.com/libp2p/go-buffer-pool"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"

	"github.com/tapestry-dolr/tapestry/internal/base/socket"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
)

// A duplex is a *net.TCPConn or a connection of package service.
type duplex interface {
	net.Conn
	CloseWrite() error
}

// lingerTimeout bounds the delivery of the remaining data from an end that no longer reads.
const lingerTimeout = 10 * time.Second

// splice copies between a TCP connection and one of package service until both directions have
// ended. It passes a failure on as a reset, so that truncated data does not look complete.
func (t *tunnels) splice(ctx context.Context, tcp, overlay net.Conn) {
	t.meter.forwarded.Inc()
	t.meter.open.Inc()
	defer t.meter.open.Dec()
	abort := func() {
		reset(tcp)
		reset(overlay)
	}
	if ctx.Err() != nil { // Data that is waiting must not reach a peer that was forbidden during the dial.
		abort()
		return
	}
	defer context.AfterFunc(ctx, abort)()
	var sendErr error
	var sending sync.WaitGroup
	local, remote := newSink(tcp, t.meter.received), newSink(overlay, t.meter.sent)
	sending.Go(func() { sendErr = relay(remote, local, abort) })
	receiveErr := relay(local, remote, abort)
	sending.Wait()
	if (sendErr != nil && receiveErr != nil) || local.wasReset() {
		abort()
	}
	tcp.Close()
	overlay.Close()
}

// relay copies one direction. It calls abort if src fails. If dst fails, the other direction may
// continue for a while, because a server can reply and close without reading the whole request.
func relay(dst, src *sink, abort func()) error {
	var readErr, writeErr error
	if c, ok := src.duplex.(*mux.Conn); ok {
		readErr, writeErr = c.CopyTo(dst)
	} else {
		readErr, writeErr = copyPooled(dst, src)
	}
	switch {
	case writeErr != nil:
		src.SetWriteDeadline(time.Now().Add(lingerTimeout))
		return writeErr
	case readErr == io.EOF && !src.wasReset():
		return dst.CloseWrite()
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

// A sink is one end of a splice, which counts what is written to it. It implements mux.Sink.
type sink struct {
	duplex
	socket *socket.Writer
	bytes  prometheus.Counter
	err    error         // of the last write
	writes atomic.Uint32 // odd during a write
	reset  atomic.Bool
}

func newSink(c net.Conn, bytes prometheus.Counter) *sink {
	raw := c
	if wrapper, ok := c.(*backendConn); ok {
		raw = wrapper.duplex
	}
	return &sink{duplex: c.(duplex), socket: socket.NewWriter(raw), bytes: bytes}
}

func (s *sink) Write(p []byte) (int, error) {
	n := s.write(s.duplex.Write, p)
	return n, s.err
}

func (s *sink) TryWrite(p []byte) int { return s.write(s.socket.TryWrite, p) }

func (s *sink) write(write func([]byte) (int, error), p []byte) (n int) {
	if s.err != nil {
		return 0
	}
	s.writes.Add(1)
	defer s.writes.Add(1)
	n, s.err = write(p)
	s.reset.Store(socket.IsError(s.err, syscall.ECONNRESET))
	s.bytes.Add(float64(n))
	return n
}

// writeReturnTime bounds the wait in wasReset. A write that takes longer is blocked, not reset.
const writeReturnTime = 100 * time.Millisecond

// wasReset reports whether a write has consumed the error of a TCP reset. The kernel reports it
// only once, so reads then end with a regular EOF, after the data that preceded the reset.
func (s *sink) wasReset() bool {
	current, began := s.writes.Load(), time.Now()
	for s.socket != nil && current%2 == 1 && s.writes.Load() == current && time.Since(began) < writeReturnTime {
		time.Sleep(time.Millisecond)
	}
	return s.reset.Load()
}

// reset closes c, so that its peer gets an error instead of an EOF.
func reset(c net.Conn) {
	switch c := c.(type) {
	case *net.TCPConn:
		c.SetLinger(0)
	case interface{ Reset() error }:
		c.Reset()
	}
	c.Close()
}
