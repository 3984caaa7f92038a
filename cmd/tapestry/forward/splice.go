package forward

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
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
	buf := make([]byte, 16<<10)
	for {
		n, readErr := src.Read(buf)
		bytes.Add(float64(n))
		if n > 0 {
			if _, err := dst.Write(buf[:n]); err != nil {
				src.SetWriteDeadline(time.Now().Add(lingerTimeout))
				if isReset(err) {
					abort()
				}
				return err
			}
		}
		if readErr == io.EOF {
			return dst.CloseWrite()
		}
		if readErr != nil {
			abort()
			return readErr
		}
	}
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
