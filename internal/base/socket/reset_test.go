package socket

import (
	"bytes"
	"context"
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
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
	client := &scriptedConn{in: bytes.NewBufferString("upload")}
	near, far := endOf(client), endOf(&scriptedConn{in: bytes.NewBufferString("413"), writeErr: syscall.ECONNRESET})
	var atAbort []string
	abort := func() { atAbort = append(atAbort, client.out.String()) }
	relay(far, near, abort)
	relay(near, far, abort)
	if len(atAbort) != 1 || atAbort[0] != "413" || client.halfClosed {
		t.Errorf("resets after %q; regular end: %v", atAbort, client.halfClosed)
	}
}

func endOf(c Duplex) *End { return NewEnd(c, c, func(float64) {}) }

// tcpPair returns both ends of a TCP connection.
func tcpPair(t *testing.T) (near, far *net.TCPConn) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	near, err = net.DialTCP("tcp", nil, l.Addr().(*net.TCPAddr))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { near.Close() })
	far, err = l.AcceptTCP()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { far.Close() })
	return near, far
}

// An announcingConn reports its CloseWrite.
type announcingConn struct {
	*net.TCPConn
	halfClosed chan struct{}
}

func (c announcingConn) CloseWrite() error {
	defer close(c.halfClosed)
	return c.TCPConn.CloseWrite()
}

// When a process dies, the kernel closes its sockets as a plain Close does.
func TestSpliceResetsOnlyIncompleteStreams(t *testing.T) {
	ostest.SkipInWine(t, "the error of a reset that has arrived before the read")
	for _, end := range []string{"death", "cancellation"} {
		for _, complete := range []bool{false, true} {
			for _, swapped := range []bool{false, true} {
				reader, out := tcpPair(t)
				writer, in := tcpPair(t)
				reader.SetReadBuffer(32 << 10) // Part of the data waits in out.
				out.SetWriteBuffer(1 << 20)
				halfClosed, done := make(chan struct{}), make(chan struct{})
				a, b := endOf(announcingConn{out, halfClosed}), endOf(in)
				if swapped {
					a, b = b, a
				}
				ctx, cancel := context.WithCancel(t.Context())
				go func() {
					defer close(done)
					Splice(ctx, a, b)
				}()
				const size = 160 << 10
				writer.Write(make([]byte, 1+size))
				reader.Read(make([]byte, 1))
				if complete {
					writer.Close()
					<-halfClosed
				}
				if end == "death" {
					out.Close()
				} else {
					cancel()
				}
				<-done
				cancel()
				if n, err := io.Copy(io.Discard, reader); (err == nil) != complete || (complete && n != size) {
					t.Errorf("%s, complete %v, swapped %v: %d bytes, %v", end, complete, swapped, n, err)
				}
			}
		}
	}
}
