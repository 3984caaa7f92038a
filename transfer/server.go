package transfer

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"golang.org/x/sync/semaphore"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// A Store holds the objects of a [Server]. It must be safe for concurrent use.
type Store interface {
	// OpenObject opens the object g. It may take long, for example to compute the states. The text
	// of an error is sent to the client, without the path of a [fs.PathError].
	OpenObject(ctx context.Context, g tapestry.GUID) (Object, error)
}

// A CheckedStore is a Store that is told when a client has received wrong bytes.
type CheckedStore interface {
	Store
	// CheckObject should verify the object g in the background. The client may lie.
	CheckObject(g tapestry.GUID)
}

// An Object is an open object of a [Store].
type Object struct {
	Data interface {
		io.ReaderAt
		io.Closer
	}
	Size   int64
	States []State // from a [Hasher]; an object of up to ChunkSize bytes needs none
	// Arriving is not nil if the object is incomplete. It replaces States and Data.ReadAt.
	Arriving Arriving
}

// Arriving gives access to an object that the server is still receiving or verifying.
type Arriving interface {
	// State waits for the state after the given number of chunks, which is at least 1.
	State(ctx context.Context, chunks int) (State, error)
	// ReadSome waits for at least one byte at offset. It may return unverified bytes, but not the
	// last byte of an unverified chunk.
	ReadSome(ctx context.Context, p []byte, offset int64) (int, error)
}

// A Server sends chunks of the objects in a store. Register it with [tapestry.Node.Handle] for
// [App].
type Server struct{ Store Store }

var _ tapestry.StreamHandler = Server{}

const (
	// idleTimeout is how long a client may neither send a request nor read.
	idleTimeout = time.Minute
	// waitInterval is how often a server tells a client that it is waiting for its store.
	waitInterval = 2 * time.Second
	// bufferSize is the size of a stream's buffers, in bytes. It batches small objects.
	// It is the payload of one yamux frame.
	bufferSize = 64<<10 - 12
)

// Deliver implements [tapestry.Handler]. The protocol has no messages.
func (Server) Deliver(context.Context, tapestry.Message) ([]byte, error) {
	return nil, errors.New("this application uses only streams")
}

// Stream implements [tapestry.StreamHandler] with [Server.ServeConn].
func (s Server) Stream(ctx context.Context, _ tapestry.GUID, stream network.Stream) {
	s.ServeConn(ctx, streamConn{stream})
}

// ServeConn answers a client's requests in order. They may be for any objects of the store. It
// closes the connection unless the client has ended it.
func (s Server) ServeConn(ctx context.Context, stream Conn) { s.serve(ctx, stream, nil) }

// serve is like ServeConn, but also serves the downloads of relay, unless that is nil.
func (s Server) serve(ctx context.Context, stream Conn, relay *relay) {
	ctx, cancel := context.WithCancel(ctx)
	var keepalive sync.WaitGroup
	defer keepalive.Wait()
	defer cancel()
	defer context.AfterFunc(ctx, func() { stream.Close() })()
	c := &session{store: s.Store, relay: relay, mu: semaphore.NewWeighted(1), out: bufio.NewWriterSize(&rampWriter{to: deadlineWriter{stream}}, bufferSize)}
	defer c.closeObject()
	keepalive.Go(func() {
		defer cancel()
		c.keepAlive(ctx)
	})
	c.mu.Acquire(context.Background(), 1)
	defer c.mu.Release(1)
	for in := bufio.NewReader(stream); ; {
		if in.Buffered() < requestSize && errors.Join(c.out.Flush(), stream.SetReadDeadline(time.Now().Add(idleTimeout))) != nil {
			break
		}
		q, err := readRequest(in)
		if err == io.EOF {
			return
		}
		if s, ok := stream.(streamConn); ok && os.IsTimeout(err) {
			s.Stream.Close() // On a slow link, a reset would discard responses that are still in flight.
			return
		}
		if err != nil || c.respond(ctx, q) != nil {
			break
		}
	}
	stream.Close()
}

// A session is the server's side of one stream.
type session struct {
	store Store
	relay *relay // may be nil

	mu  *semaphore.Weighted // guards out; held by the serving goroutine, except while it waits for the store
	out *bufio.Writer

	guid   tapestry.GUID
	object Object    // Data is nil if none is open
	omit   omissions // for the next request
}

// keepAlive keeps the client from timing out while the server waits for the store. It returns when
// ctx is done or the client has gone.
func (c *session) keepAlive(ctx context.Context) {
	for err := error(nil); err == nil && job.Sleep(ctx, waitInterval); {
		if c.mu.TryAcquire(1) {
			c.out.WriteByte(statusWait) // Flush repeats an error.
			err = c.out.Flush()
			c.mu.Release(1)
		}
	}
}

func (c *session) respond(ctx context.Context, q request) error {
	if r, ok := decodeOmission(q.offset); ok {
		if !c.omit.add(r) {
			return errBadOmission
		}
		return writeMissing(c.out, "")
	}
	q.omit, c.omit = c.omit, nil
	if q.offset == damageReport {
		if store, ok := c.store.(CheckedStore); ok {
			store.CheckObject(q.guid)
		}
		return writeMissing(c.out, "")
	}
	if c.relay != nil {
		if sent, err := c.sendRelayed(ctx, q); sent || err != nil {
			return err
		}
		if c.store == nil {
			return c.refuse(fs.ErrNotExist)
		}
	}
	return c.sendStored(ctx, q)
}

// sendStored responds with a chunk or a state from the store.
func (c *session) sendStored(ctx context.Context, q request) error {
	forState := q.isForState()
	if forState {
		q.offset--
	}
	at, err := c.locate(ctx, q)
	switch {
	case err != nil:
		return c.refuse(err)
	case forState:
		var complete byte
		if c.object.Arriving == nil {
			complete = 1
		}
		writeHeader(c.out, statusState, at)
		return c.out.WriteByte(complete)
	}
	data := getBuffer(at.chunkLength())
	defer putBuffer(data)
	if c.object.Arriving != nil {
		return c.sendArriving(ctx, at, data)
	}
	var n int
	if c.wait(func() { n, err = c.object.Data.ReadAt(data, at.Offset) }); n < len(data) {
		return c.refuse(err)
	}
	return writeChunk(c.out, at, data, q.omit)
}

func (c *session) refuse(err error) error {
	if path := new(fs.PathError); errors.As(err, &path) {
		err = path.Err
	}
	return writeMissing(c.out, err.Error())
}

// locate opens the object of q, and returns the position of the chunk that q asks for.
func (c *session) locate(ctx context.Context, q request) (at Checkpoint, err error) {
	if c.object.Data == nil || c.guid != q.guid {
		c.closeObject()
		c.wait(func() { c.object, err = c.store.OpenObject(ctx, q.guid) })
		if err != nil {
			c.object = Object{}
			return at, err
		}
		c.guid = q.guid
	}
	at = Checkpoint{Size: c.object.Size, Offset: q.offset}
	if q.offset == lastChunk {
		at.Offset = lastOffset(at.Size)
	}
	switch chunks := at.Offset / ChunkSize; {
	case !at.Valid() || (c.object.Arriving == nil && chunks > int64(len(c.object.States))):
		err = errors.New("no such chunk")
	case chunks == 0:
	case c.object.Arriving == nil:
		at.State = c.object.States[chunks-1]
	default:
		if err = c.out.Flush(); err == nil {
			c.wait(func() { at.State, err = c.object.Arriving.State(ctx, int(chunks)) })
		}
	}
	return at, err
}

// sendArriving sends a chunk in pieces, as they become available. buf has the size of the chunk.
func (c *session) sendArriving(ctx context.Context, at Checkpoint, buf []byte) (err error) {
	writeHeader(c.out, statusArriving, at)
	for sent, n := 0, 0; sent < len(buf) && err == nil; sent += n {
		if err := c.out.Flush(); err != nil {
			return err
		}
		c.wait(func() { n, err = c.object.Arriving.ReadSome(ctx, buf[sent:], at.Offset+int64(sent)) })
		if n == 0 {
			return errors.Join(io.ErrUnexpectedEOF, c.refuse(cmp.Or(err, io.ErrNoProgress)), c.out.Flush())
		}
		err = writePiece(c.out, buf[sent:sent+n])
	}
	return err
}

// wait runs f, during which keepAlive may write.
func (c *session) wait(f func()) {
	c.mu.Release(1)
	defer c.mu.Acquire(context.Background(), 1)
	f()
}

func (c *session) closeObject() {
	if c.object.Data != nil {
		c.object.Data.Close()
		c.object = Object{}
	}
}
