package cache

import (
	"errors"
	"fmt"
	"io"

	"github.com/libp2p/go-libp2p/core/network"
)

// A stream between mirrors starts with HTTP/1.1 (docs/protocol/extensions.md §8.2). A download
// upgrades it to the protocol of package transfer.

const (
	headerPeer  = "Tapestry-Peer"  // the requester's addresses, as JSON
	headerSize  = "Tapestry-Size"  // of the whole blob
	headerHops  = "Tapestry-Hops"  // the server's distance from the head of its chain
	headerWhole = "Tapestry-Whole" // "true" if the server has the whole blob
	headerAsk   = "Tapestry-Ask"   // peers to try instead, as JSON
	headerHead  = "Tapestry-Head"  // "true" if the server is waiting for the origin
	headerJoin  = "Tapestry-Join"  // a joinMode

	upgradeProtocol = "tapestry-transfer"
)

// What follows the digest in a request's path. Any other suffix is the kind of a record.
const (
	bulkPath    = ""         // chunks, for a peer that joins the chain
	singlePath  = "/single"  // a few chunks, even from a server that has a follower
	corruptPath = "/corrupt" // reports that the server has sent corrupt data
)

// A joinMode says how a request for bulkPath is admitted.
type joinMode string

const (
	joinWait joinMode = ""     // wait briefly if the server has no data yet
	joinNow  joinMode = "now"  // do not wait
	joinLeaf joinMode = "leaf" // do not wait, and do not become the server's follower
)

const (
	// maxHops bounds what a peer may claim in headerHops.
	maxHops = 16
	// maxHeader is the size limit of an HTTP header in bytes.
	maxHeader = 64 << 10
)

// span is a range of bytes. It excludes to.
type span struct{ from, to int64 }

// String returns the value of a Range header.
func (s span) String() string { return fmt.Sprintf("bytes=%d-%d", s.from, s.to-1) }

// headerLimiter fails once left bytes have been read.
type headerLimiter struct {
	io.Reader
	left int64
}

// Read implements io.Reader.
func (h *headerLimiter) Read(b []byte) (int, error) {
	if h.left <= 0 {
		return 0, errors.New("the header is too large")
	}
	n, err := h.Reader.Read(b[:min(int64(len(b)), h.left)])
	h.left -= int64(n)
	return n, err
}

// streamConn is a stream as a transfer.Conn.
type streamConn struct {
	network.Stream
	onClose func() // may be nil
}

// Close resets the stream.
func (c streamConn) Close() error {
	if c.onClose != nil {
		c.onClose()
	}
	return c.Reset()
}
