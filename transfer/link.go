package transfer

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// A link is a forward download's connection to one peer.
type link struct {
	Peer
	run    *forwardRun
	ctx    context.Context // the connection closes when it is done
	cancel context.CancelCauseFunc
	failed sync.Once
	// outpaced means that another download has given the peer up since the link was made.
	outpaced atomic.Bool

	conn   Conn
	in     *bufio.Reader
	bulk   bool
	states []State // the peer's claim of the state after each chunk; the last is the SHA-256
}

// errUnused is the reason for closing a link whose peer has done nothing wrong.
var errUnused = errors.New("the connection is not needed")

func (r *forwardRun) newLink(p Peer) *link {
	l := &link{Peer: p, run: r}
	l.ctx, l.cancel = context.WithCancelCause(r.ctx)
	if r.Referee.Healthy(p.Name) { // Otherwise the caller has no better source.
		r.Referee.addLink(l)
	}
	return l
}

func (l *link) dial(bulk bool) (err error) {
	if l.conn, err = l.Dial(l.ctx, bulk); err != nil {
		return err
	}
	l.in, l.bulk = bufio.NewReaderSize(stallReader{l.conn}, bufferSize), bulk
	l.run.jobs.Go(func() {
		<-l.ctx.Done()
		l.conn.Close()
	})
	return nil
}

// fail closes the link and reports its peer. The result wraps ErrNoPeers.
func (l *link) fail(err error) error {
	l.cancel(err)
	if !errors.Is(err, ErrCorrupt) {
		err = context.Cause(l.ctx) // A read fails if the link has been closed for another reason.
	}
	if l.Failed != nil && l.run.ctx.Err() == nil && !errors.Is(err, errUnused) {
		l.failed.Do(func() { l.Failed(err) })
	}
	return fmt.Errorf("%w: %w", ErrNoPeers, err)
}

// received counts bytes of a chunk.
func (l *link) received(n int) {
	l.run.gauge.meter.add(n)
	if l.Received != nil {
		l.Received(n)
	}
}

func (l *link) send(q request) error {
	out := bufio.NewWriterSize(deadlineWriter{l.conn}, requestSize)
	return errors.Join(q.writeTo(out), out.Flush())
}

// sendAll requests the chunks from first on, or only the states before them, in the background. It
// ignores errors, because the reader gets them too.
func (l *link) sendAll(first int, states bool) {
	r := l.run
	r.jobs.Go(func() {
		out := bufio.NewWriter(l.conn)
		l.conn.SetWriteDeadline(time.Time{})
		for i := first; i < r.chunks(); i++ {
			q := r.request(i)
			if states {
				q = q.forState()
			}
			if q.writeTo(out) != nil {
				return
			}
		}
		out.Flush()
	})
}

// describe checks the peer's size, and reports whether the peer has the whole object.
func (l *link) describe() (complete bool, err error) {
	if err := l.send(l.run.request(0).forState()); err != nil {
		return false, err
	}
	_, complete, err = readState(l.in, l.run.Size)
	return complete, err
}

// readStates reads all states of a peer that has the whole object.
func (l *link) readStates() error {
	r := l.run
	l.sendAll(1, true)
	for range r.chunks() - 1 {
		state, _, err := readState(l.in, r.Size)
		if err != nil {
			return err
		}
		l.states = append(l.states, state)
	}
	l.states = append(l.states, r.Sum)
	return nil
}

// leads reports whether c is the chunk that a list of states describes.
func leads(states []State, c *chunk) bool {
	i := int(c.Offset / ChunkSize)
	return (i == 0 || c.State == states[i-1]) && c.after == states[i]
}
