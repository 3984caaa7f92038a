package delta

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"runtime"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/transfer"
)

const (
	// idleTimeout is how long a client may neither send a request nor read.
	idleTimeout = time.Minute
	// flushInterval is how long a server collects small responses.
	flushInterval = 100 * time.Millisecond
	// bufferSize is the size of a stream's buffers, in bytes.
	bufferSize = 32 << 10
)

// A Server sends checksums and blocks of the complete objects in a store.
type Server struct {
	store   transfer.Store
	summing chan struct{} // a semaphore, because the network does not limit this work
	crowds  *census
}

// NewServer returns a server that computes checksums on at most half of the processors.
func NewServer(store transfer.Store) *Server {
	return &Server{store, make(chan struct{}, max(1, runtime.GOMAXPROCS(0)/2)), newCensus()}
}

// Deliver implements [tapestry.Handler]. The protocol has no messages.
func (*Server) Deliver(ctx context.Context, m tapestry.Message) ([]byte, error) {
	return transfer.Server{}.Deliver(ctx, m)
}

// Stream implements [tapestry.StreamHandler].
func (s *Server) Stream(ctx context.Context, g tapestry.GUID, stream network.Stream) {
	defer context.AfterFunc(ctx, func() { stream.Reset() })()
	if s.serve(ctx, stream, member{g, stream.Conn().RemotePeer()}) != io.EOF {
		stream.Reset()
	}
}

// serve responds to requests in order. It returns io.EOF after the last one.
func (s *Server) serve(ctx context.Context, conn transfer.Conn, client member) error {
	c := &session{Server: s, client: client, conn: conn, in: bufio.NewReader(conn), out: bufio.NewWriterSize(conn, bufferSize)}
	defer c.closeObject()
	for {
		if err := c.respond(ctx); err != nil {
			return err
		}
	}
}

// A session is the server's side of one stream.
type session struct {
	*Server
	conn    transfer.Conn
	in      *bufio.Reader
	out     *bufio.Writer
	flushed time.Time

	client member
	joined bool // the client has sent joinRequest

	guid   tapestry.GUID
	object transfer.Object // Data is nil if none is open
	data   []byte          // the range of the current request
}

var errMalformed = errors.New("malformed request")

func (c *session) respond(ctx context.Context) error {
	q, wanted, err := c.readRequest()
	switch {
	case err != nil:
		return err
	case q == joinRequest:
		c.joined = true
		return c.send(statusMissing, []byte{0})
	case c.crowdIsCheaper(q, wanted), !c.load(ctx, q):
		return c.send(statusMissing, []byte{0})
	case q.Kind == kindSums:
		return c.send(statusData, c.sums(int(q.Block)))
	}
	blocks := c.data[:0]
	for i := range q.blocks() {
		if wanted.has(i) {
			blocks = append(blocks, blockOf(c.data, i, int(q.Block))...)
		}
	}
	return c.send(statusData, blocks)
}

// crowdIsCheaper reports whether the range of q, which a crowd downloads once, is smaller than the
// responses to all its members. Each other member counts twice, because more are probably coming,
// and what has been sent by then is wasted.
func (c *session) crowdIsCheaper(q request, wanted bitmap) bool {
	return c.joined && q.responseSize(wanted) > int(q.Length)/(2*c.crowds.count(c.client)-1)
}

func (c *session) readRequest() (q request, wanted bitmap, err error) {
	if err := c.conn.SetReadDeadline(time.Now().Add(idleTimeout)); err != nil {
		return q, nil, err
	}
	if err := binary.Read(c.in, binary.BigEndian, &q); err != nil {
		return q, nil, err
	}
	if !q.valid() {
		return q, nil, errMalformed
	}
	if q.Kind == kindBlocks {
		wanted = newBitmap(q.blocks())
		_, err = io.ReadFull(c.in, wanted)
	}
	return q, wanted, err
}

// load reads the range of q into c.data, and reports whether the store has it.
func (c *session) load(ctx context.Context, q request) bool {
	if c.object.Data == nil || c.guid != q.GUID {
		c.closeObject()
		object, err := c.store.OpenObject(ctx, q.GUID)
		if err != nil {
			return false
		}
		c.guid, c.object = q.GUID, object
	}
	if c.object.Arriving != nil || q.Offset > c.object.Size-int64(q.Length) {
		return false
	}
	c.data = resize(c.data, int(q.Length))
	return readAt(c.object.Data, c.data, q.Offset)
}

func (c *session) sums(block int) []byte {
	c.summing <- struct{}{}
	defer func() { <-c.summing }()
	var sums []byte
	for i := range len(c.data) / block {
		sums = binary.BigEndian.AppendUint64(sums, checksum(blockOf(c.data, i, block)))
	}
	return sums
}

// send writes a response. Each deadline covers only one buffer, so that a slow link is no failure.
func (c *session) send(status byte, data []byte) error {
	for _, part := range slices.AppendSeq([][]byte{{status}}, slices.Chunk(data, bufferSize)) {
		if err := c.conn.SetWriteDeadline(time.Now().Add(idleTimeout)); err != nil {
			return err
		}
		if _, err := c.out.Write(part); err != nil {
			return err
		}
	}
	if c.in.Buffered() > 0 && time.Since(c.flushed) < flushInterval {
		return nil
	}
	c.flushed = time.Now()
	return c.out.Flush()
}

func (c *session) closeObject() {
	if c.object.Data != nil {
		c.object.Data.Close()
		c.object = transfer.Object{}
	}
}
