package tunnel

import (
	"bytes"
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// A scriptedConn has given input, and records its output.
type scriptedConn struct {
	net.Conn
	in         io.Reader
	out        bytes.Buffer
	writeErr   error
	halfClosed bool
}

func (c *scriptedConn) Read(p []byte) (int, error)       { return c.in.Read(p) }
func (c *scriptedConn) SetWriteDeadline(time.Time) error { return nil }

func (c *scriptedConn) Write(p []byte) (int, error) {
	n, _ := c.out.Write(p)
	return n, c.writeErr
}

func (c *scriptedConn) CloseWrite() error {
	c.halfClosed = true
	return nil
}

// A server replies and closes during an upload, and the upload notices first.
func TestReplyPrecedesReset(t *testing.T) {
	counter := prometheus.NewCounter(prometheus.CounterOpts{Name: "bytes"})
	client := &scriptedConn{in: bytes.NewBufferString("upload")}
	near, far := newSink(client, counter), newSink(&scriptedConn{in: bytes.NewBufferString("413"), writeErr: syscall.ECONNRESET}, counter)
	var atAbort []string
	abort := func() { atAbort = append(atAbort, client.out.String()) }
	relay(far, near, abort)
	relay(near, far, abort)
	if len(atAbort) != 1 || atAbort[0] != "413" || client.halfClosed {
		t.Errorf("resets after %q; regular end: %v", atAbort, client.halfClosed)
	}
}
