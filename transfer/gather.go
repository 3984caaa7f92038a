package transfer

import (
	"context"
	"io"
	"slices"
	"time"
)

// gather downloads from peers that have the whole object. They first have to agree on a list of
// states. Each chunk can then be verified on its own.
func (r *forwardRun) gather(first *link) error {
	began, ready := time.Now(), make(chan *link, len(r.Peers))
	var others []*link
	for _, p := range r.Peers[1:] {
		l := r.newLink(p)
		others = append(others, l)
		r.jobs.Go(func() { ready <- l.join() })
	}
	last, err := r.prove(first)
	if err != nil {
		return first.fail(err)
	}
	defer putBuffer(last.data)
	// The others may take as long as the first, so that distance does not exclude them.
	links := append([]*link{first}, collect(others, ready, max(witnessTimeout-time.Since(began), min(time.Since(began), witnessTimeout)))...)
	if links = r.settle(links); len(links) == 0 {
		return ErrNoPeers
	}
	states := links[0].states
	links = slices.DeleteFunc(links, func(l *link) bool {
		if !l.bulk {
			l.cancel(errUnused)
		}
		return !l.bulk
	})
	if len(links) == 0 {
		return ErrNoPeers
	}
	if err := r.resume(links[0], states); err != nil {
		return err
	}
	if err := r.schedule(links, states); err != nil {
		return err
	}
	if !leads(states, last) { // It takes a collision of SHA-256.
		return first.fail(ErrCorrupt)
	}
	return r.write(last)
}

// prove gets the last chunk and the states from l. The chunk proves the size and the last state.
func (r *forwardRun) prove(l *link) (last *chunk, err error) {
	if last, err = r.fetch(l, r.chunks()-1); err != nil {
		return nil, err
	}
	if last.after != r.Sum {
		return nil, ErrCorrupt
	}
	defer r.gauge.await(l)()
	if err = l.readStates(); err == nil && !leads(l.states, last) {
		err = ErrCorrupt
	}
	return last, err
}

// join connects to an additional peer and reads its states. It returns nil if that fails.
func (l *link) join() *link {
	var err error
	if l.Witness || l.dial(true) != nil {
		err = l.dial(false)
	}
	complete := false
	if err == nil {
		complete, err = l.describe()
	}
	if err == nil && !complete {
		err = errUnused
	}
	if err == nil {
		err = l.readStates()
	}
	if err != nil {
		l.fail(err)
		return nil
	}
	return l
}

// collect returns the links that become ready within the timeout, and closes the rest.
func collect(links []*link, ready <-chan *link, timeout time.Duration) (joined []*link) {
	deadline := time.After(timeout)
wait:
	for range links {
		select {
		case l := <-ready:
			if l != nil {
				joined = append(joined, l)
			}
		case <-deadline:
			break wait
		}
	}
	for _, l := range links {
		if !slices.Contains(joined, l) {
			l.cancel(errUnused)
		}
	}
	return joined
}

// settle eliminates links until the rest have equal states.
//
// If two lists differ for the last time before chunk i, at most one has a chunk i that leads to the
// state that they share after it. An honest peer always has one, and so is never eliminated.
func (r *forwardRun) settle(links []*link) []*link {
	for {
		j := slices.IndexFunc(links, func(l *link) bool { return !slices.Equal(l.states, links[0].states) })
		if j < 0 {
			return links
		}
		i := r.chunks() - 1
		for links[0].states[i-1] == links[j].states[i-1] {
			i--
		}
		c, err := r.fetchVerified(links[0], i)
		if err == nil {
			putBuffer(c.data)
			err = ErrCorrupt
		} else {
			j = 0
		}
		links[j].fail(err)
		links = slices.Delete(links, j, j+1)
	}
}

// fetchVerified gets a single chunk, which must match the peer's own states.
func (r *forwardRun) fetchVerified(l *link, i int) (*chunk, error) {
	c, err := r.fetch(l, i)
	if err == nil && !leads(l.states, c) {
		return nil, ErrCorrupt
	}
	return c, err
}

// resume rewinds the sink to the first chunk that contradicts states. Of the chunks after it, it
// reuses the intact ones and gets the others from l.
func (r *forwardRun) resume(l *link, states []State) error {
	held, i := min(len(r.States), r.chunks()-1), 0
	for i < held && r.States[i] == states[i] {
		i++
	}
	if err := r.begin(i, true); err != nil {
		return err
	}
	readSink := func(p []byte, offset int64) error {
		_, err := io.ReadFull(io.NewSectionReader(r.Sink, offset, int64(len(p))), p)
		return err
	}
	for repairs := 0; i < held && repairs < maxRepairs; i++ {
		c, err := r.load(i, before(states, i), readSink)
		if err != nil || !leads(states, c) {
			repairs++
			if c, err = r.fetchVerified(l, i); err != nil {
				return l.fail(err)
			}
		}
		err = r.write(c)
		if putBuffer(c.data); err != nil {
			return err
		}
	}
	return nil
}

// schedule downloads all remaining chunks but the last from the links.
func (r *forwardRun) schedule(links []*link, states []State) error {
	ctx, cancel := context.WithCancel(r.ctx)
	item := Item{r.guid(), Checkpoint{Size: r.Size, Offset: int64(len(r.States)) * ChunkSize}}
	s := newScheduler(ctx, newForwardQueue(item, states, r.Buffer))
	defer s.jobs.Wait()
	defer cancel()
	s.write = func(_ int, c *chunk) error { return r.write(c) }
	for _, l := range links {
		from := &server{received: l.received, dropped: func(err error) { l.fail(err) }}
		s.use(from, func(context.Context) (Conn, error) { return l.conn, nil })
	}
	s.check = func() error {
		if len(s.sources) == 0 {
			return ErrNoPeers
		}
		return nil
	}
	defer r.gauge.await(links...)()
	return s.loop()
}
