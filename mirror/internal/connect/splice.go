package connect

import (
	"context"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// splice confirms the tunnel, and copies in both directions until both have ended. early is what
// the client has sent before the confirmation.
func (s *Server) splice(client, server net.Conn, early string) {
	defer server.Close()
	defer client.Close()
	abort := func() {
		if tcp, ok := client.(interface{ SetLinger(int) error }); ok {
			_ = tcp.SetLinger(0) // A reset keeps the client from taking a part for the whole.
		}
		client.Close()
		server.Close()
	}
	defer context.AfterFunc(s.group.Context(), abort)()
	idle := &idleTimer{timer: time.AfterFunc(idleTimeout, abort), bytes: &s.bytes}
	defer idle.timer.Stop()
	if _, err := io.WriteString(client, "HTTP/1.1 200 Connection established\r\n\r\n"); err != nil {
		return
	}
	var upload sync.WaitGroup
	defer upload.Wait()
	upload.Go(func() {
		// An origin that no longer reads may still have sent a response, so an error ends only this
		// direction.
		_, _ = io.Copy(server, io.TeeReader(io.MultiReader(strings.NewReader(early), client), idle))
		closeWrite(server)
		idle.shorten()
		_, _ = io.Copy(io.Discard, client) // Unread bytes would make Close reset the connection.
	})
	_, err := io.Copy(client, io.TeeReader(s.limits.Reader(s.group.Context(), server), idle))
	switch {
	case err != nil:
		abort()
	case closeWrite(client):
		idle.shorten()
	default:
		client.Close()
	}
}

// closeWrite ends the outgoing direction of conn, and reports whether it could.
func closeWrite(conn net.Conn) bool {
	half, ok := conn.(interface{ CloseWrite() error })
	return ok && half.CloseWrite() == nil
}

// An idleTimer counts the bytes that are written to it, and expires without them.
type idleTimer struct {
	timer   *time.Timer
	bytes   *atomic.Int64
	closing atomic.Bool
}

// Write implements io.Writer.
func (t *idleTimer) Write(p []byte) (int, error) {
	t.bytes.Add(int64(len(p)))
	if t.closing.Load() {
		t.timer.Reset(closingTimeout)
	} else {
		t.timer.Reset(idleTimeout)
	}
	return len(p), nil
}

func (t *idleTimer) shorten() {
	t.closing.Store(true)
	t.timer.Reset(closingTimeout)
}
