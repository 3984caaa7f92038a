package connect

import (
	"context"
	"io"
	"net"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/socket"
)

// splice confirms the tunnel, and copies in both directions until both have ended. early is what
// the client has sent before the confirmation.
func (s *Server) splice(client, server net.Conn, early string) {
	ctx, cancel := context.WithCancel(s.group.Context())
	defer cancel()
	idle := time.AfterFunc(idleTimeout, cancel)
	defer idle.Stop()
	count := func(bytes float64) {
		s.bytes.Add(int64(bytes))
		idle.Reset(idleTimeout)
	}
	// After an error of these calls, the splice fails too.
	_ = client.SetWriteDeadline(time.Now().Add(writeTimeout))
	_, _ = io.WriteString(client, "HTTP/1.1 200 Connection established\r\n\r\n")
	_ = client.SetWriteDeadline(time.Time{})
	near := socket.NewEnd(clientConn{client, io.MultiReader(strings.NewReader(early), client)}, client, count)
	near.Drain = true // A slow client of HTTP/2 still sends window updates after the origin has closed.
	socket.Splice(ctx, near, socket.NewEnd(originConn{server, s.limits.Reader(ctx, server)}, server, count))
}

// A clientConn is the client's end of a tunnel.
type clientConn struct {
	net.Conn
	in io.Reader
}

func (c clientConn) Read(p []byte) (int, error) { return c.in.Read(p) }

// CloseWrite closes the whole connection if it cannot close one direction.
func (c clientConn) CloseWrite() error {
	if half, ok := c.Conn.(socket.Duplex); ok && half.CloseWrite() == nil {
		return nil
	}
	return c.Close()
}

// An originConn is the origin's end of a tunnel.
type originConn struct {
	net.Conn
	in io.Reader
}

func (c originConn) Read(p []byte) (int, error) { return c.in.Read(p) }

func (c originConn) CloseWrite() error {
	if half, ok := c.Conn.(socket.Duplex); ok {
		_ = half.CloseWrite() // The origin may still have sent a response.
	}
	return nil
}
