package transfer

import (
	"io"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
)

// A Conn carries the protocol. Close must interrupt reads and writes. A net.Conn is one.
type Conn interface {
	io.ReadWriteCloser
	SetReadDeadline(time.Time) error
	SetWriteDeadline(time.Time) error
}

// streamConn is a stream as a Conn.
type streamConn struct{ network.Stream }

func (c streamConn) Close() error { return c.Reset() }

// A stallReader fails after stallTimeout without any bytes.
type stallReader struct{ conn Conn }

func (r stallReader) Read(p []byte) (int, error) {
	if err := r.conn.SetReadDeadline(time.Now().Add(stallTimeout)); err != nil {
		return 0, err
	}
	return r.conn.Read(p)
}

// A deadlineWriter fails if the peer stops reading. Each deadline covers only four frames, so
// that a slow link is no failure.
type deadlineWriter struct{ conn Conn }

func (w deadlineWriter) Write(p []byte) (written int, err error) {
	for len(p) > written && err == nil {
		if err = w.conn.SetWriteDeadline(time.Now().Add(idleTimeout)); err == nil {
			var n int
			n, err = w.conn.Write(p[written:min(len(p), written+4*bufferSize)])
			written += n
		}
	}
	return written, err
}
