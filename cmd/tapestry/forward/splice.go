package forward

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"syscall"
	"time"

	pool "github.com/libp2p/go-buffer-pool"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/semaphore"

	"github.com/tapestry-dolr/tapestry/internal/service/mux"
	"github.com/tapestry-dolr/tapestry/internal/socket"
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
	defer context.AfterFunc(ctx, abort)()
	var sendErr error
	var sending sync.WaitGroup
	sending.Go(func() { sendErr = relay(overlay.(duplex), tcp, t.meter.sent, abort) })
	receiveErr := relay(tcp.(duplex), overlay, t.meter.received, abort)
	sending.Wait()
	if sendErr != nil && receiveErr != nil {
		abort()
	}
	tcp.Close()
	overlay.Close()
}

// relay copies one direction. It calls abort if src fails. If dst fails, the other direction may
// continue for a while, because a server can reply and close without reading the whole request.
func relay(dst duplex, src net.Conn, bytes prometheus.Counter, abort func()) error {
	out := &sink{Conn: dst, socket: socket.NewWriter(dst), bytes: bytes}
	var readErr, writeErr error
	if c, ok := src.(*mux.Conn); ok {
		readErr, writeErr = c.CopyTo(out)
	} else {
		readErr, writeErr = copyPooled(out, src)
	}
	switch {
	case writeErr != nil:
		src.SetWriteDeadline(time.Now().Add(lingerTimeout))
		if isReset(writeErr) {
			abort()
		}
		return writeErr
	case readErr == io.EOF:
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

// A sink counts what is written to a connection. It implements mux.Sink.
type sink struct {
	net.Conn
	socket *socket.Writer
	bytes  prometheus.Counter
	err    error // of TryWrite; the kernel reports a reset only once
}

func (s *sink) Write(p []byte) (int, error) {
	if s.err != nil {
		return 0, s.err
	}
	n, err := s.Conn.Write(p)
	s.bytes.Add(float64(n))
	return n, err
}

func (s *sink) TryWrite(p []byte) (n int) {
	n, s.err = s.socket.TryWrite(p)
	s.bytes.Add(float64(n))
	return n
}

// isReset reports whether a write has consumed the error of a TCP reset. The kernel reports it only
// once, so a later read would end with a regular EOF.
func isReset(err error) bool { return errors.Is(err, syscall.ECONNRESET) }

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
