package transfer

import (
	"bufio"
	"context"
	"errors"
	"hash"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/replicas"
	"github.com/tapestry-dolr/tapestry/internal/shastate"
)

// stallTimeout is how long a server may take to accept a stream, or stay silent on it.
const stallTimeout = 10 * time.Second

// A server is what a download knows about one replica. Only the download's goroutine changes it.
type server struct {
	tapestry.Replica
	replicas.State
	received func(bytes int) // may be nil
	dropped  func(error)     // may be nil

	source *source // nil if it is not in use
	sent   int64   // verified bytes
	err    error   // its latest failure
}

// A source is one stream to a server.
type source struct {
	server   *server
	stop     context.CancelFunc
	requests chan *task

	// These fields belong to the download's goroutine.
	open     bool
	inFlight int64 // cost of the unanswered requests
	window   int64 // limit of inFlight
}

// An event is a source's report to the download.
type event struct {
	source *source
	task   *task // nil if the stream has opened or failed
	chunk  *chunk
	err    error
}

// A chunk is a response that has been hashed, but not verified.
type chunk struct {
	Checkpoint
	data     []byte
	from     *server
	received time.Time
	after    State // the state after the chunk, or the SHA-256 after the last one
}

func (c *chunk) isLast() bool { return c.Offset == lastOffset(c.Size) }

func (c *chunk) hash() {
	h := shastate.Resume(c.State, c.Offset)
	h.Write(c.data)
	c.after = stateAfter(h, c.isLast())
}

// stateAfter returns the state of h after a chunk, or its sum if that chunk is the last.
func stateAfter(h hash.Hash, last bool) State {
	if last {
		return State(h.Sum(nil))
	}
	return shastate.Of(h)
}

// run opens the stream and receives chunks until the stream fails or ctx is done.
func (s *source) run(ctx context.Context, dial func(context.Context) (Conn, error), events chan<- event) {
	report := func(e event) {
		e.source = s
		select {
		case events <- e:
		case <-ctx.Done():
		}
	}
	opening, cancel := context.WithTimeout(ctx, stallTimeout)
	stream, err := dial(opening)
	cancel()
	if err != nil {
		report(event{err: err})
		return
	}
	report(event{})
	var helpers sync.WaitGroup
	defer helpers.Wait()
	defer s.stop()
	helpers.Go(func() {
		<-ctx.Done()
		stream.Close()
	})
	sent := make(chan *task, cap(s.requests))
	helpers.Go(func() { s.send(ctx, stream, sent) })
	in := bufio.NewReaderSize(stallReader{stream}, bufferSize)
	for {
		var t *task
		select {
		case t = <-sent:
		case <-ctx.Done():
			return
		}
		c, err := receive(in, t.request, s.server.received)
		switch {
		case errors.As(err, new(missingError)):
			report(event{task: t, err: err})
		case err != nil:
			report(event{err: explain(err)})
			return
		case len(c.data) <= maxUnpooled:
			c.hash()
			report(event{task: t, chunk: c})
		default: // Hash on another core. The window bounds the number of these goroutines.
			helpers.Go(func() {
				c.hash()
				report(event{task: t, chunk: c})
			})
		}
	}
}

// send writes the requests. It ignores errors, because the reader gets them too.
func (s *source) send(ctx context.Context, stream Conn, sent chan<- *task) {
	stream.SetWriteDeadline(time.Time{})
	for out := bufio.NewWriter(stream); ; {
		select {
		case t := <-s.requests:
			sent <- t
			if t.request.writeTo(out) == nil && len(s.requests) == 0 {
				out.Flush()
			}
		case <-ctx.Done():
			return
		}
	}
}

func receive(in *bufio.Reader, q request, received func(int)) (*chunk, error) {
	b, err := readBody(in, q)
	if err != nil {
		return nil, err
	}
	c := &chunk{Checkpoint: b.Checkpoint, data: getBuffer(b.left)}
	for have := 0; have < len(c.data); {
		n, err := b.Read(c.data[have:])
		if have += n; n > 0 && received != nil {
			received(n)
		}
		if err != nil && have < len(c.data) {
			return nil, err
		}
	}
	c.received = time.Now()
	return c, nil
}

// codeNoHandler is the code with which a node resets a stream for an application that it does not
// have (docs/protocol/extensions.md §8).
const codeNoHandler = 0x7a01

func explain(err error) error {
	if reset := new(network.StreamError); errors.As(err, &reset) && reset.Remote && reset.ErrorCode == codeNoHandler {
		return ErrUnsupported
	}
	return err
}
