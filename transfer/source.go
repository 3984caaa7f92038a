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
	"github.com/tapestry-dolr/tapestry/internal/base/shastate"
	"github.com/tapestry-dolr/tapestry/locate/replicas"
)

// stallTimeout is how long a server may take to accept a stream, or stay silent on it.
const stallTimeout = 10 * time.Second

// A server is what a download knows about one replica. Only the download's goroutine changes it.
type server struct {
	tapestry.Replica
	replicas.State
	received  func(bytes int) // may be nil
	dropped   func(error)     // may be nil
	offer     *offer          // gets the bytes as they arrive; may be nil
	prefiller *prefiller      // may be nil
	member    bool            // it is another downloader, not a server of the whole object

	source   *source // nil if it is not in use
	meter    meter
	sent     int64        // verified bytes
	err      error        // its latest failure
	failing  time.Time    // since when it fails; zero if it works
	failures int          // how many of its streams have failed
	damaged  map[int]bool // the items for which it has sent wrong bytes
}

// name returns the server's name in a History.
func (s *server) name() string { return string(s.Peer.ID) }

// A role says which chunks a source is asked for.
type role uint8

const (
	primary    role = iota
	challenger      // like a primary, until its race ends
	spare           // only those that all other sources lack
)

// A source is one stream to a server.
type source struct {
	*server
	stop     context.CancelFunc
	requests chan *task

	// These fields belong to the download's goroutine.
	open      bool
	inFlight  int64 // cost of the unanswered requests
	window    int64 // limit of inFlight
	role      role
	began     time.Time
	lastAsked time.Time
	waited    time.Duration // for its responses, since the last sample
	overtaken bool          // another source has delivered a chunk that this one was asked for first
}

// An event is a source's report to the download.
type event struct {
	source *source
	task   *task // nil if the stream has opened, or could not be opened
	chunk  *chunk
	err    error
}

// A chunk is a response that has been hashed, but not verified.
type chunk struct {
	Checkpoint
	data     []byte
	from     *server // nil if the caller has the data
	patched  bool    // some of the data is from Download.Prefill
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
	var helpers, hashing sync.WaitGroup
	defer hashing.Wait()
	defer helpers.Wait()
	defer s.stop()
	helpers.Go(func() {
		<-ctx.Done()
		stream.Close()
	})
	sent := make(chan pending, cap(s.requests))
	helpers.Go(func() { s.send(ctx, stream, sent) })
	in := bufio.NewReaderSize(&gapReader{conn: stream}, bufferSize)
	for {
		var p pending
		select {
		case p = <-sent:
		case <-ctx.Done():
			return
		}
		t := p.task
		c, err := receiveWith(in, p.request, p.buf, func(c *chunk, from, to int) { s.arrived(t, c, from, to) })
		switch {
		case errors.As(err, new(missingError)):
			report(event{task: t, err: err})
		case err != nil:
			hashing.Wait() // The chunks before the failure still count.
			report(event{task: t, err: explain(err)})
			return
		case len(c.data) <= maxUnpooled:
			c.hash()
			report(event{task: t, chunk: c})
		default: // Hash on another core. The window bounds the number of these goroutines.
			hashing.Go(func() {
				c.hash()
				report(event{task: t, chunk: c})
			})
		}
	}
}

// send writes the requests. It ignores errors, because the reader gets them too.
func (s *source) send(ctx context.Context, stream Conn, sent chan<- pending) {
	stream.SetWriteDeadline(time.Time{})
	for out := bufio.NewWriter(stream); ; {
		select {
		case t := <-s.requests:
			p := s.prefiller.prepare(t)
			sent <- p
			// The reader's timeout runs already, and must not include reading the next chunk's basis.
			if p.request.writeTo(out) == nil && (len(s.requests) == 0 || s.prefiller != nil) {
				out.Flush()
			}
		case <-ctx.Done():
			return
		}
	}
}

// arrived accounts for the bytes c.data[from:to]. It runs on the source's goroutine.
func (s *server) arrived(t *task, c *chunk, from, to int) {
	s.meter.add(to - from)
	if s.received != nil {
		s.received(to - from)
	}
	if s.offer != nil && to < len(c.data) {
		s.offer.arrive(t.item, c.Checkpoint, c.data[:to])
	}
}

// receiveWith reads a chunk, and calls arrived for each range that it receives. buf has the bytes
// that q omits, or is nil.
func receiveWith(in *bufio.Reader, q request, buf []byte, arrived func(c *chunk, from, to int)) (*chunk, error) {
	b, err := readBody(in, q)
	if err != nil {
		return nil, err
	}
	if buf == nil {
		buf = getBuffer(b.chunkLength())
	}
	c := &chunk{Checkpoint: b.Checkpoint, data: buf[:b.chunkLength()], patched: b.omitted != nil}
	for r := range b.omitted.rest(len(c.data)) {
		for have := r.Start; have < r.End; {
			n, err := b.Read(c.data[have:r.End])
			if n > 0 {
				arrived(c, have, have+n)
			}
			have += n
			if err != nil && have < r.End {
				return nil, err
			}
		}
	}
	c.received = time.Now()
	return c, nil
}

// The codes with which a node resets a stream (docs/protocol/extensions.md §8).
const (
	codeNoHandler = 0x7a01
	codeBusy      = 0x7a02
)

func explain(err error) error {
	if reset, ok := errors.AsType[*network.StreamError](err); ok && reset.Remote {
		switch reset.ErrorCode {
		case codeNoHandler:
			return ErrUnsupported
		case codeBusy, network.StreamResourceLimitExceeded:
			return errStreamLimit
		}
	}
	return err
}
