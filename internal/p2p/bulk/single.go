package bulk

import (
	"context"
	"errors"
	"net"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/network"
)

// SingleID is the protocol ID of Single.
const SingleID = "/tapestry/single/1.0.0"

// Single is a stream multiplexer for connections with only one stream, which the dialer opens. It
// adds no framing, buffer or goroutine. A host must list it last, so that its own dials never
// select it.
type Single struct{}

// NewConn implements network.Multiplexer.
func (Single) NewConn(c net.Conn, isServer bool, _ network.PeerScope) (network.MuxedConn, error) {
	s := &singleConn{Conn: c, isServer: isServer}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s, nil
}

var errSingle = errors.New("the connection has only one stream")

// A singleConn is both a connection and its stream.
type singleConn struct {
	net.Conn
	isServer bool
	taken    atomic.Bool
	ctx      context.Context // canceled by Close
	cancel   context.CancelFunc
}

func (c *singleConn) OpenStream(context.Context) (network.MuxedStream, error) {
	if c.isServer || c.taken.Swap(true) {
		return nil, errSingle
	}
	return c, nil
}

func (c *singleConn) AcceptStream() (network.MuxedStream, error) {
	if c.isServer && !c.taken.Swap(true) {
		return c, nil
	}
	<-c.ctx.Done()
	return nil, net.ErrClosed
}

func (c *singleConn) Close() error {
	c.cancel()
	if secure, ok := c.Conn.(*secureConn); ok {
		return secure.raw.Close() // TLS would wait for space to send its alert.
	}
	return c.Conn.Close()
}

func (c *singleConn) As(target any) bool {
	secure, ok := target.(**secureConn)
	if ok {
		*secure, ok = c.Conn.(*secureConn)
	}
	return ok
}

func (c *singleConn) IsClosed() bool                               { return c.ctx.Err() != nil }
func (c *singleConn) CloseWithError(network.ConnErrorCode) error   { return c.Close() }
func (c *singleConn) Reset() error                                 { return c.Close() }
func (c *singleConn) ResetWithError(network.StreamErrorCode) error { return c.Close() }
func (c *singleConn) CloseRead() error                             { return errors.ErrUnsupported }
func (c *singleConn) CloseWrite() error                            { return errors.ErrUnsupported }

// TryWriter returns a function that writes to s without blocking, or nil if s does not allow that.
// If the function returns false, it has buffered data that the next Write of s sends first.
func TryWriter(s network.Stream) func([]byte) bool {
	var secure *secureConn
	if !s.Conn().As(&secure) || secure.raw.socket == nil {
		return nil
	}
	return secure.tryWrite
}
