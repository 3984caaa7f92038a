package transfer

import (
	"errors"
	"io"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/shastate"
)

var (
	errDiverged = errors.New("its earlier chunks differ from those received before")
	errDisputed = errors.New("another peer contradicts it")
)

// A witness is a peer that reports the state after each chunk as it learns it.
type witness struct {
	*link
	states chan State // closed if the link fails
}

// follow downloads from a peer that is still receiving the object. Bytes are appended as they
// arrive, so a chain of followers delays them by much less than a chunk per link.
func (r *forwardRun) follow(l *link) error {
	start := len(r.States)
	if start >= r.chunks() {
		return l.fail(errDiverged)
	}
	var witnesses []witness
	for _, p := range r.Peers[1:] {
		w := witness{r.newLink(p), make(chan State, 64)}
		witnesses = append(witnesses, w)
		r.jobs.Go(func() { w.receive(start + 1) })
	}
	l.sendAll(start, false)
	body, err := r.nextBody(l, start)
	if err == nil && start > 0 && body.State != r.States[start-1] {
		err = errDiverged
	}
	if err != nil {
		return l.fail(err)
	}
	if err := r.begin(start, false); err != nil {
		return err
	}
	for i := start; i < r.chunks() && err == nil; i++ {
		var after State
		var arrived time.Time
		if after, arrived, err = r.relay(l, body); err == nil {
			witnesses, err = r.confirm(l, witnesses, after, arrived.Add(witnessTimeout))
		}
		if err == nil && i+1 < r.chunks() {
			body, err = r.nextBody(l, i+1)
			if err == nil && body.State != after {
				err = ErrCorrupt
			}
			if err != nil {
				err = l.fail(err)
			}
		}
		if err == nil {
			err = r.commit(after)
		}
	}
	if errors.Is(err, ErrNoPeers) {
		if err := r.Sink.Rewind(len(r.States)); err != nil {
			return err
		}
	}
	return err
}

// nextBody reads the header of chunk i. It has the peer's own state before that chunk.
func (r *forwardRun) nextBody(l *link, i int) (*body, error) {
	defer r.gauge.await(l)()
	return readBody(l.in, r.request(i))
}

// relay appends a chunk as it arrives, and returns the state after it. arrived is when all but its
// last byte were here, which the peer holds back while it waits for its own witnesses.
func (r *forwardRun) relay(l *link, b *body) (after State, arrived time.Time, err error) {
	i := len(r.States)
	buf, h := getBuffer(ChunkSize), shastate.Resume(before(r.States, i), b.Offset)
	defer putBuffer(buf)
	defer r.gauge.await(l)()
	for {
		n, err := b.Read(buf)
		if n > 0 {
			l.received(n)
			if b.left > 0 || n > 1 {
				arrived = time.Now()
			}
			if err := r.append(buf[:n]); err != nil {
				return after, arrived, err
			}
			h.Write(buf[:n])
		}
		switch {
		case err == io.EOF:
			return stateAfter(h, i+1 == r.chunks()), arrived, nil
		case err != nil:
			return after, arrived, l.fail(err)
		}
	}
}

// confirm checks the state after the current chunk against the object's SHA-256 or the witnesses.
// It returns the witnesses that remain useful.
func (r *forwardRun) confirm(l *link, witnesses []witness, after State, deadline time.Time) ([]witness, error) {
	i := len(r.States)
	if i+1 == r.chunks() {
		if after != r.Sum {
			return nil, l.fail(ErrCorrupt)
		}
		return nil, nil
	}
	claims := map[*link]State{}
	witnesses = slices.DeleteFunc(witnesses, func(w witness) bool {
		state, ok := w.next(deadline)
		if ok && state != after {
			claims[w.link] = state
		}
		return !ok
	})
	if len(claims) == 0 {
		return witnesses, nil
	}
	c, err := r.reference(r.ctx, i, before(r.States, i))
	if err != nil {
		return nil, l.fail(errDisputed)
	}
	putBuffer(c.data)
	witnesses = slices.DeleteFunc(witnesses, func(w witness) bool {
		state, differs := claims[w.link]
		wrong := differs && state != c.after
		if wrong {
			w.fail(ErrCorrupt)
		}
		return wrong
	})
	if after != c.after {
		return nil, l.fail(ErrCorrupt)
	}
	return witnesses, nil
}

// receive receives the states before the chunks from first on.
func (w witness) receive(first int) {
	defer close(w.states)
	if first >= w.run.chunks() || w.dial(false) != nil {
		return
	}
	w.sendAll(first, true)
	for range w.run.chunks() - first {
		state, _, err := readState(w.in, w.run.Size)
		if err != nil {
			return
		}
		select {
		case w.states <- state:
		case <-w.ctx.Done():
			return
		}
	}
}

// next returns the witness's next state. If that is not known by the deadline, it closes the link.
func (w witness) next(deadline time.Time) (state State, ok bool) {
	select {
	case state, ok = <-w.states:
	default:
		select {
		case state, ok = <-w.states:
		case <-time.After(time.Until(deadline)):
		}
	}
	if !ok {
		w.cancel(errUnused)
	}
	return state, ok
}
