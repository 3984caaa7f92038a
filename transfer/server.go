package transfer

import (
	"bufio"
	"context"
	"errors"
	"io"
	"io/fs"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// A Store holds the objects of a [Server]. It must be safe for concurrent use.
type Store interface {
	// OpenObject opens the object g. It may take long, for example to compute the states. The text
	// of an error is sent to the client, without the path of a [fs.PathError].
	OpenObject(ctx context.Context, g tapestry.GUID) (Object, error)
}

// An Object is an open object of a [Store].
type Object struct {
	Data interface {
		io.ReaderAt
		io.Closer
	}
	Size   int64
	States []State // from a [Hasher]; an object of up to ChunkSize bytes needs none
}

// A Server sends chunks of the objects in a store. Register it with [tapestry.Node.Handle] for
// [App].
type Server struct{ Store Store }

var _ tapestry.StreamHandler = Server{}

const (
	// idleTimeout is how long a client may neither send a request nor read.
	idleTimeout = time.Minute
	// waitInterval is how often a server tells a client that it is still opening an object.
	waitInterval = 2 * time.Second
	// bufferSize is the size of a stream's buffers, in bytes. It batches small objects.
	bufferSize = 64 << 10
)

// Deliver implements [tapestry.Handler]. The protocol has no messages.
func (Server) Deliver(context.Context, tapestry.Message) ([]byte, error) {
	return nil, errors.New("this application uses only streams")
}

// Stream answers a client's requests in order. They may be for any objects of the store.
func (s Server) Stream(ctx context.Context, _ tapestry.GUID, stream network.Stream) {
	ctx, cancel := context.WithCancel(ctx)
	var keepalive sync.WaitGroup
	defer keepalive.Wait()
	defer cancel()
	defer context.AfterFunc(ctx, func() { stream.Reset() })()
	c := &session{store: s.Store, out: bufio.NewWriterSize(deadlineWriter{stream}, bufferSize)}
	defer c.closeObject()
	keepalive.Go(func() {
		defer cancel()
		c.keepAlive(ctx)
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	for in := bufio.NewReader(stream); ; {
		if in.Buffered() < requestSize && errors.Join(c.out.Flush(), stream.SetReadDeadline(time.Now().Add(idleTimeout))) != nil {
			break
		}
		q, err := readRequest(in)
		if err == io.EOF {
			return
		}
		if err != nil || c.respond(ctx, q) != nil {
			break
		}
	}
	stream.Reset()
}

// A session is the server's side of one stream.
type session struct {
	store Store

	mu  sync.Mutex // guards out; held by the serving goroutine, except while it opens an object
	out *bufio.Writer

	guid   tapestry.GUID
	object Object // Data is nil if none is open
}

// keepAlive keeps the client from timing out while the store opens an object. It returns when ctx
// is done or the client has gone.
func (c *session) keepAlive(ctx context.Context) {
	for err := error(nil); err == nil && job.Sleep(ctx, waitInterval); {
		if c.mu.TryLock() {
			c.out.WriteByte(statusWait) // Flush repeats an error.
			err = c.out.Flush()
			c.mu.Unlock()
		}
	}
}

func (c *session) respond(ctx context.Context, q request) error {
	at, data, err := c.read(ctx, q)
	defer putBuffer(data)
	if path := new(fs.PathError); errors.As(err, &path) {
		err = path.Err
	}
	if err != nil {
		return writeMissing(c.out, err.Error())
	}
	return writeChunk(c.out, at.Size, at.State, data)
}

// read reads the chunk that q asks for.
func (c *session) read(ctx context.Context, q request) (at Checkpoint, data []byte, err error) {
	if c.object.Data == nil || c.guid != q.guid {
		c.closeObject()
		if c.object, err = c.open(ctx, q.guid); err != nil {
			c.object = Object{}
			return at, nil, err
		}
		c.guid = q.guid
	}
	at = Checkpoint{Size: c.object.Size, Offset: q.offset}
	if q.offset == lastChunk {
		at.Offset = lastOffset(at.Size)
	}
	if !at.Valid() || at.Offset/ChunkSize > int64(len(c.object.States)) {
		return at, nil, errors.New("no such chunk")
	}
	if at.Offset > 0 {
		at.State = c.object.States[at.Offset/ChunkSize-1]
	}
	data = getBuffer(min(ChunkSize, at.Size-at.Offset))
	if n, err := c.object.Data.ReadAt(data, at.Offset); n < len(data) {
		return at, data, err
	}
	return at, data, nil
}

func (c *session) open(ctx context.Context, g tapestry.GUID) (Object, error) {
	c.mu.Unlock()
	defer c.mu.Lock()
	return c.store.OpenObject(ctx, g)
}

func (c *session) closeObject() {
	if c.object.Data != nil {
		c.object.Data.Close()
		c.object = Object{}
	}
}

// A deadlineWriter fails if the peer stops reading. Each deadline covers only bufferSize bytes, so
// that a slow link is no failure.
type deadlineWriter struct{ stream network.Stream }

func (w deadlineWriter) Write(p []byte) (written int, err error) {
	for len(p) > written && err == nil {
		if err = w.stream.SetWriteDeadline(time.Now().Add(idleTimeout)); err == nil {
			var n int
			n, err = w.stream.Write(p[written:min(len(p), written+bufferSize)])
			written += n
		}
	}
	return written, err
}
