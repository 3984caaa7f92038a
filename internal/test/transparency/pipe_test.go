//go:build long

package transparency

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
)

// A listener accepts connections in memory, so that real HTTP runs in a synctest bubble.
type listener struct {
	conns  chan net.Conn
	closed chan struct{}
	close  func()
}

// mirrorAddr is where the clients of each host reach its mirror.
var mirrorAddr = &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 5050}

// serve serves h until the test ends.
func serve(t *testing.T, h http.Handler) *listener {
	l := &listener{conns: make(chan net.Conn), closed: make(chan struct{})}
	l.close = sync.OnceFunc(func() { close(l.closed) })
	server := &http.Server{Handler: h, ErrorLog: slog.NewLogLogger(slog.NewTextHandler(t.Output(), nil), slog.LevelError)}
	go server.Serve(l)
	t.Cleanup(func() { server.Close() })
	return l
}

func (l *listener) dial(ctx context.Context) (net.Conn, error) {
	client, server := net.Pipe()
	reset := new(atomic.Bool)
	select {
	case l.conns <- acceptedConn{server, reset}:
		return dialedConn{client, reset}, nil
	case <-l.closed:
		return nil, errors.New("connection refused")
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *listener) Close() error {
	l.close()
	return nil
}

// Addr implements net.Listener.
func (l *listener) Addr() net.Addr { return mirrorAddr }

// A dialedConn tells a reset from a regular end, as TCP does.
type dialedConn struct {
	net.Conn
	reset *atomic.Bool
}

// Read implements io.Reader.
func (c dialedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err == io.EOF && c.reset.Load() {
		err = errors.New("connection reset")
	}
	return n, err
}

type acceptedConn struct {
	net.Conn
	reset *atomic.Bool
}

// SetLinger selects whether Close resets the connection.
func (c acceptedConn) SetLinger(seconds int) error {
	c.reset.Store(seconds == 0)
	return nil
}

// LocalAddr implements net.Conn.
func (acceptedConn) LocalAddr() net.Addr { return mirrorAddr }

// ReadFrom implements io.ReaderFrom, as a TCP connection does. net/http buffers more without it.
func (c acceptedConn) ReadFrom(r io.Reader) (int64, error) { return io.Copy(c.Conn, r) }
