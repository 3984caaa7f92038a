package delegated

import (
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"
)

// readFromConn is a listener that accepts itself, and records the argument of ReadFrom.
type readFromConn struct {
	net.Conn
	source io.Reader
}

func (c *readFromConn) Accept() (net.Conn, error) { return c, nil }
func (c *readFromConn) Close() error              { return nil }
func (c *readFromConn) Addr() net.Addr            { return &net.TCPAddr{} }
func (c *readFromConn) RemoteAddr() net.Addr      { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)} }

func (c *readFromConn) ReadFrom(r io.Reader) (int64, error) {
	c.source = r
	return io.Copy(io.Discard, r)
}

// net/http uses sendfile only if the reader reaches the TCP connection's ReadFrom unwrapped.
func TestListenerForwardsReadFrom(t *testing.T) {
	raw := new(readFromConn)
	l := newLimitListener(&perClientListener{Listener: raw, limit: 1, open: map[netip.Prefix]int{}}, 1)
	c, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	to, ok := c.(io.ReaderFrom)
	if !ok {
		t.Fatalf("%T does not implement io.ReaderFrom", c)
	}
	source := io.LimitReader(strings.NewReader("content"), 4)
	if n, err := to.ReadFrom(source); n != 4 || err != nil || raw.source != source {
		t.Errorf("ReadFrom = %d, %v; the connection got %T, want the original reader", n, err, raw.source)
	}
}
