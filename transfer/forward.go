package transfer

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

// A Sink receives an object from its start to its end. One goroutine calls its methods, and any
// error ends the download.
type Sink interface {
	// SetSize precedes the first Append. If proven is true, the size is certain, and each Append is
	// a whole chunk that matches the peers' states.
	SetSize(size int64, proven bool) error
	// Append adds bytes of the current chunk. They may be unverified, and are not to be retained.
	Append([]byte) error
	// Commit accepts the current chunk. after is the state after it, or the SHA-256 of the object.
	Commit(after State) error
	// Rewind discards all but the first chunks, including what has not been committed.
	Rewind(chunks int) error
	// ReaderAt reads bytes that Rewind has discarded, to reuse those that are intact. It may fail.
	io.ReaderAt
}

// A Peer is a server that a [Forward] download may use. The functions are called concurrently.
type Peer struct {
	// Name identifies the peer to the [Referee], and RTT is its round-trip time. Both are optional.
	Name string
	RTT  time.Duration
	// Dial opens a connection to the peer's [Server]. If bulk is false, it carries only states and
	// a few chunks. A peer that refuses a bulk connection is asked for the other kind.
	Dial func(ctx context.Context, bulk bool) (Conn, error)
	// Witness means that the peer is not asked for a bulk connection.
	Witness bool
	// Replaceable, if not nil, reports whether another peer has the whole object. It is called when
	// this one has stalled, and no rival is faster.
	Replaceable func(context.Context) bool
	// Received, if not nil, is called whenever bytes of a chunk arrive.
	Received func(bytes int)
	// Failed, if not nil, is called when the peer is given up. See [ErrCorrupt] and [ErrSlow].
	Failed func(error)
}

// ErrSlow means that a peer has been given up for a faster source.
var ErrSlow = errors.New("it is slower than another source")

// ErrNoPeers means that all peers of a [Forward] download have failed. What has been committed
// remains valid, so the caller can continue with other peers.
var ErrNoPeers = errors.New("no peer is left")

// A Forward downloads one object from its start to its end, so that the object can be used and
// passed on while it arrives.
//
// A state proves nothing about the bytes before it, so a committed chunk is only as trustworthy as
// the best of the peers: one honest peer suffices. Regardless of the peers, the last chunk is
// committed only if the whole object is correct.
type Forward struct {
	Sum [sha256.Size]byte
	// Size is the expected size. Peers that report another one are not used.
	Size int64
	// States has the state after each chunk that Sink already holds.
	States []State
	Sink   Sink
	// Peers lists the servers, of which the first is essential. If it has the whole object, up to
	// three share the work. Otherwise it sends everything, and the others confirm its states.
	Peers []Peer
	// Reference, if not nil, fills p from a trusted origin. It settles disputes between peers that do
	// not have the whole object.
	Reference func(ctx context.Context, p []byte, offset int64) error
	// Rivals returns the sources to race against the peers, in order of preference. It is called from
	// time to time, by one goroutine at once. If it is nil, the only rival is Reference.
	Rivals func(context.Context, Pace) []Rival
	// Referee, if not nil, is shared with other downloads. A peer is given up if it is banned, or if
	// one of them finds it too slow.
	Referee *Referee
	// Buffer, if not nil, returns how many bytes may be requested but not yet appended. The default
	// and maximum is 32 MiB.
	Buffer func() int64
}

const (
	// witnessTimeout is how long a download waits for the states of a peer other than the first.
	witnessTimeout = 500 * time.Millisecond
	// maxRepairs is the number of damaged chunks up to which the rest of a sink's data is reused.
	maxRepairs = 8
)

// forwardRun is the state of one call of Forward.Run.
type forwardRun struct {
	Forward // States grows with each commit
	ctx     context.Context
	jobs    sync.WaitGroup
	gauge   gauge
}

// Run downloads the rest of the object. When it fails, the sink holds only committed chunks.
func (f Forward) Run(ctx context.Context) error {
	if len(f.Peers) == 0 || f.Size < 0 || f.Size > maxSize {
		return fmt.Errorf("%d peers for %d bytes: %w", len(f.Peers), f.Size, ErrNoPeers)
	}
	f.States, f.Peers = slices.Clone(f.States), f.Peers[:min(len(f.Peers), maxSources)]
	if f.Referee == nil {
		f.Referee = new(Referee)
	}
	ctx, cancel := context.WithCancel(ctx)
	r := &forwardRun{Forward: f, ctx: ctx}
	defer r.jobs.Wait()
	defer cancel()
	r.jobs.Go(r.watch)
	err := r.run()
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

func (r *forwardRun) run() error {
	first := r.newLink(r.Peers[0])
	if err := first.dial(true); err != nil {
		return first.fail(err)
	}
	if r.chunks() == 1 {
		return r.fetchSmall(first)
	}
	stop := r.gauge.await(first)
	complete, err := first.describe()
	stop()
	if err != nil {
		return first.fail(err)
	}
	if !complete {
		return r.follow(first)
	}
	return r.gather(first)
}

func (r *forwardRun) guid() tapestry.GUID { return tapestry.GUID(r.Sum[:]) }

// chunks returns the number of chunks of the object.
func (r *forwardRun) chunks() int { return int(lastOffset(r.Size)/ChunkSize) + 1 }

func (r *forwardRun) chunkSize(i int) int64 { return min(ChunkSize, r.Size-int64(i)*ChunkSize) }

func (r *forwardRun) request(i int) request {
	return request{guid: r.guid(), offset: int64(i) * ChunkSize, size: r.Size}
}

// fetchSmall downloads an object of one chunk.
func (r *forwardRun) fetchSmall(l *link) error {
	c, err := r.fetch(l, 0)
	if err == nil && c.after != r.Sum {
		err = ErrCorrupt
	}
	if err != nil {
		return l.fail(err)
	}
	defer putBuffer(c.data)
	if err := r.begin(0, true); err != nil {
		return err
	}
	return r.write(c)
}

// begin prepares the sink for chunk i.
func (r *forwardRun) begin(i int, proven bool) error {
	r.States = r.States[:i]
	r.gauge.update(func() { r.gauge.offset = int64(i) * ChunkSize })
	if err := r.Sink.Rewind(i); err != nil {
		return err
	}
	return r.Sink.SetSize(r.Size, proven)
}

// write appends and commits the next chunk.
func (r *forwardRun) write(c *chunk) error {
	if err := r.append(c.data); err != nil {
		return err
	}
	return r.commit(c.after)
}

// append passes bytes to the sink. The time that this takes does not count against the peers.
func (r *forwardRun) append(p []byte) error {
	r.gauge.update(func() { r.gauge.blocked = true })
	defer r.gauge.update(func() {
		r.gauge.blocked = false
		r.gauge.offset += int64(len(p))
	})
	return r.Sink.Append(p)
}

func (r *forwardRun) commit(after State) error {
	r.gauge.update(func() { r.gauge.committed = r.gauge.meter.observed })
	r.States = append(r.States, after)
	return r.Sink.Commit(after)
}

// before returns the state before chunk i, given the states after each chunk.
func before(states []State, i int) State {
	if i == 0 {
		return State{}
	}
	return states[i-1]
}

// load reads chunk i with read, and hashes it from the given state.
func (r *forwardRun) load(i int, state State, read func(p []byte, offset int64) error) (*chunk, error) {
	c := &chunk{Checkpoint: Checkpoint{r.Size, int64(i) * ChunkSize, state}, data: getBuffer(r.chunkSize(i))}
	if err := read(c.data, c.Offset); err != nil {
		putBuffer(c.data)
		return nil, err
	}
	c.hash()
	return c, nil
}

// reference gets chunk i from the reference.
func (r *forwardRun) reference(ctx context.Context, i int, state State) (*chunk, error) {
	if r.Reference == nil {
		return nil, errors.ErrUnsupported
	}
	ctx, cancel := context.WithTimeout(ctx, stallTimeout)
	defer cancel()
	return r.load(i, state, func(p []byte, offset int64) error { return r.Reference(ctx, p, offset) })
}

// fetch gets and hashes a single chunk.
func (r *forwardRun) fetch(l *link, i int) (*chunk, error) {
	defer r.gauge.await(l)()
	if err := l.send(r.request(i)); err != nil {
		return nil, err
	}
	c, err := receiveWith(l.in, r.request(i), nil, func(_ *chunk, from, to int) { l.received(to - from) })
	if err == nil {
		c.hash()
	}
	return c, err
}
