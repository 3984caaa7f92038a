package bulk

import (
	"context"
	"net"
	"sync"
	"sync/atomic"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/core/sec"
	"github.com/libp2p/go-libp2p/p2p/net/upgrader"
	libp2ptls "github.com/libp2p/go-libp2p/p2p/security/tls"
)

// TLS is libp2p's TLS transport, except that an accepted connection passes the records of one Write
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
	raw := &batchingConn{Conn: insecure}
	secure, err := t.Transport.SecureInbound(ctx, raw, p)
	if err != nil {
		return nil, err
	}
	return &secureConn{SecureConn: secure, raw: raw}, nil
}

const (
	// maxRecord is the most plaintext that a TLS record holds, in bytes.
	maxRecord = 16 << 10
	// maxBatch is the size at which a batch is sent in any case, in bytes.
	maxBatch = 256 << 10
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
	if len(p) > maxRecord {
		c.raw.expected.Store(int64(len(p)))
		defer c.raw.expected.Store(0)
	}
	return c.SecureConn.Write(p)
}

// A batchingConn holds back writes until the expected number of bytes has come. Ciphertext is
// longer than its plaintext, so nothing is left when the Write of TLS returns, and TLS sees every
// error. TLS also serializes the calls of Write.
type batchingConn struct {
	net.Conn
	expected atomic.Int64
	batch    *[]byte // nil if nothing is held back
}

var batches = sync.Pool{New: func() any { return new([]byte) }}

func (c *batchingConn) Write(p []byte) (int, error) {
	more := c.expected.Load() > 0 && c.expected.Add(-int64(len(p))) > 0
	if c.batch == nil {
		if !more {
			return c.Conn.Write(p)
		}
		c.batch = batches.Get().(*[]byte)
	}
	if *c.batch = append(*c.batch, p...); more && len(*c.batch) < maxBatch {
		return len(p), nil
	}
	_, err := c.Conn.Write(*c.batch)
	*c.batch = (*c.batch)[:0]
	batches.Put(c.batch)
	c.batch = nil
	if err != nil {
		return 0, err
	}
	return len(p), nil
}
