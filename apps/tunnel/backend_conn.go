package tunnel

import (
	"errors"
	"io"
	"net"
	"sync/atomic"

	"github.com/tapestry-dolr/tapestry/internal/base/socket"
)

// A backendConn is the connection of a call. Its protocol is unknown, so the first read decides the
// outcome: any data is a success, and an end without data is a failure.
type backendConn struct {
	socket.Duplex
	call       *call
	judged     bool
	callerDone atomic.Bool // the caller has ended its direction
}

func (c *backendConn) Read(p []byte) (int, error) {
	n, err := c.Duplex.Read(p)
	if !c.judged {
		c.judged = true
		c.judge(n, err)
	}
	return n, err
}

func (c *backendConn) judge(n int, err error) {
	switch {
	case n > 0:
		c.call.succeeded()
		if c.callerDone.Load() {
			c.call.backend.exposure.respondsAfterEOF.Store(true)
		}
	case errors.Is(err, net.ErrClosed): // The caller or the daemon has aborted the call.
	case err == io.EOF && !c.expectsResponse():
	default:
		c.call.failed()
	}
}

// expectsResponse reports whether a regular end without data is the backend's fault.
func (c *backendConn) expectsResponse() bool {
	if !c.callerDone.Load() {
		return !c.call.accompanies()
	}
	// Empty connections count against all backends alike, unless affinity sends them to one.
	return c.call.backend.exposure.respondsAfterEOF.Load() && !c.call.caller.Affinity()
}

func (c *backendConn) CloseWrite() error {
	c.callerDone.Store(true)
	return c.Duplex.CloseWrite()
}
