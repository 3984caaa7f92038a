package transfer

import (
	"io"
	"os"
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
			if n > 0 && os.IsTimeout(err) {
				err = nil
			}
		}
	}
	return written, err
}

// minFrame is the size of the first frames that a server writes, in bytes.
const minFrame = 4 << 10

// A rampWriter begins with small writes, and lets them grow. A client sees only whole frames, and
// could not tell a large one on a slow link from silence.
type rampWriter struct {
	to      io.Writer
	written int64
}

func (w *rampWriter) Write(p []byte) (written int, err error) {
	for written < len(p) && err == nil {
		n := int(min(int64(len(p)-written), max(2*w.written, minFrame)))
		n, err = w.to.Write(p[written : written+n])
		written += n
		w.written += int64(n)
	}
	return written, err
}

// A gapReader is like a stallReader, but waits longer on a link whose frames arrive far apart.
type gapReader struct {
	conn Conn
	gap  time.Duration // the longest recent wait
}

func (r *gapReader) Read(p []byte) (int, error) {
	began := time.Now()
	if err := r.conn.SetReadDeadline(began.Add(min(max(stallTimeout, 4*r.gap), maxWait))); err != nil {
		return 0, err
	}
	n, err := r.conn.Read(p)
	r.gap = max(time.Since(began), r.gap-r.gap/16)
	return n, err
}
