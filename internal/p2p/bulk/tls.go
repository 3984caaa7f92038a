package bulk

import (
	"context"
	"math"
	"net"
	"sync"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/core/sec"
	"github.com/libp2p/go-libp2p/p2p/net/upgrader"
	libp2ptls "github.com/libp2p/go-libp2p/p2p/security/tls"

	"github.com/tapestry-dolr/tapestry/internal/base/socket"
)

// TLS is libp2p's TLS transport, except that a connection passes the records of one Write
// to the kernel together. Package crypto/tls makes a system call for every 16 KiB, which is half of
// the cost of sending.
type TLS struct{ *libp2ptls.Transport }

// NewTLS is a constructor for libp2p.Security.
func NewTLS(id protocol.ID, key crypto.PrivKey, muxers []upgrader.StreamMuxer) (TLS, error) {
	t, err := libp2ptls.New(id, key, muxers)
	return TLS{t}, err
}

// SecureInbound implements sec.SecureTransport.
func (t TLS) SecureInbound(ctx context.Context, insecure net.Conn, p peer.ID) (sec.SecureConn, error) {
	return secureWith(ctx, t.Transport.SecureInbound, insecure, p)
}

// SecureOutbound implements sec.SecureTransport.
func (t TLS) SecureOutbound(ctx context.Context, insecure net.Conn, p peer.ID) (sec.SecureConn, error) {
	return secureWith(ctx, t.Transport.SecureOutbound, insecure, p)
}

type handshake func(context.Context, net.Conn, peer.ID) (sec.SecureConn, error)

func secureWith(ctx context.Context, h handshake, insecure net.Conn, p peer.ID) (sec.SecureConn, error) {
	raw := &batchingConn{Conn: insecure, socket: socket.NewWriter(insecure)}
	secure, err := h(ctx, raw, p)
	if err != nil {
		return nil, err
	}
	return &secureConn{SecureConn: secure, raw: raw}, nil
}

const (
	// maxRecord is the most plaintext that a TLS record holds, in bytes.
	maxRecord = 16 << 10
	// maxBatch is the size at which a batch is sent in any case, in bytes.
	maxBatch = 512 << 10
)

// A secureConn announces the size of each Write to the connection below TLS.
type secureConn struct {
	sec.SecureConn
	raw *batchingConn
	mu  sync.Mutex // serializes Write
}

func (c *secureConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(p) == 0 { // TLS would not pass it on.
		return c.raw.Write(nil)
	}
	if len(p) > maxRecord {
		c.raw.expected.Store(int64(len(p)))
		defer c.raw.expected.Store(0)
	}
	return c.SecureConn.Write(p)
}

// tryWrite reports whether the kernel has taken all of p. The rest precedes the next Write.
func (c *secureConn) tryWrite(p []byte) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.raw.expected.Store(math.MaxInt64)
	_, err := c.SecureConn.Write(p)
	c.raw.expected.Store(0)
	return err == nil && c.raw.tryFlush()
}

// A batchingConn holds back writes until the expected number of bytes has come. Ciphertext is
// longer than its plaintext, so nothing is left when the Write of TLS returns, and TLS sees every
// error.
type batchingConn struct {
	net.Conn
	socket   *socket.Writer // may be nil
	expected atomic.Int64

	mu    sync.Mutex
	batch *[]byte // nil if nothing is held back
}

var batches = sync.Pool{New: func() any { return new([]byte) }}

func (c *batchingConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	more := c.expected.Load() > 0 && c.expected.Add(-int64(len(p))) > 0
	if c.batch == nil {
		if !more {
			return c.Conn.Write(p)
		}
		c.batch = batches.Get().(*[]byte)
	}
	*c.batch = append(*c.batch, p...)
	if more && len(*c.batch) < maxBatch {
		return len(p), nil
	}
	_, err := c.Conn.Write(*c.batch)
	c.discard(len(*c.batch))
	if err != nil {
		return 0, err
	}
	return len(p), nil
}

func (c *batchingConn) tryFlush() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.batch != nil {
		n, _ := c.socket.TryWrite(*c.batch) // The next Write fails too.
		c.discard(n)
	}
	return c.batch == nil
}

func (c *batchingConn) discard(n int) {
	*c.batch = append((*c.batch)[:0], (*c.batch)[n:]...)
	if len(*c.batch) == 0 {
		batches.Put(c.batch)
		c.batch = nil
	}
}
