package share

import (
	"context"
	"errors"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/folder"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/transfer"
)

const (
	// hintHedge is the time after which another server is asked. It doubles with each one that has
	// begun to answer, so that a slow link is not filled with copies.
	hintHedge = 250 * time.Millisecond
	// Once one server has answered, another has hintStartTimeout and hintRoundTrips to begin a
	// better answer. That allows for a handshake with a lost packet.
	hintStartTimeout = 1500 * time.Millisecond
	hintRoundTrips   = 8
	// hintByteTime is the time that such a server earns with each byte, beyond hintSilence.
	hintByteTime = time.Millisecond
	// After a complete answer, hintWitnesses further servers have hintWindow to send their modes.
	hintWitnesses = 4
	hintWindow    = 300 * time.Millisecond
)

// A hintLocator lists the servers of a folder.
type hintLocator func(context.Context, tapestry.GUID) iter.Seq2[tapestry.Replica, error]

// A hintClient asks one server for hints, and counts the bytes that it receives.
type hintClient func(context.Context, control.HintsRequest, tapestry.Replica, *atomic.Int64) (control.Hints, error)

// fetchHints returns the best hints of the servers. It tries again if all fail at once, as busy
// ones do.
func fetchHints(ctx context.Context, q control.HintsRequest, history *transfer.History, locate hintLocator, ask hintClient) (control.Hints, error) {
	began := time.Now()
	for pause := hintHedge; ; pause *= 2 {
		r := hintRace{q: q, history: history, client: ask, answers: make(chan hintAnswer), answered: make(chan struct{})}
		h, err := r.run(ctx, locate)
		if r.isComplete(hintAnswer{h, err}) { // Otherwise all servers have been asked.
			h.Modes = r.tighten(ctx, locate, h.Modes)
		}
		if err == nil || errors.Is(err, tapestry.ErrNotFound) || time.Since(began) > hintStartTimeout || !job.Sleep(ctx, pause) {
			return h, err
		}
	}
}

// A hintRace asks one server after another, without waiting for slow ones.
type hintRace struct {
	q        control.HintsRequest
	history  *transfer.History
	client   hintClient
	answers  chan hintAnswer // closed after the last one
	answered chan struct{}   // closed after the first valid answer
	asked    sync.Map        // a set of peer IDs
}

type hintAnswer struct {
	control.Hints
	err error
}

// run returns the first answer that is complete, or else the best one, with the strictest modes.
func (r *hintRace) run(ctx context.Context, locate hintLocator) (best control.Hints, failure error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go r.askInTurn(ctx, locate(ctx, r.q.Folder))
	failure = tapestry.ErrNotFound
	for a := range r.answers {
		switch {
		case r.isComplete(a):
			a.Modes = folder.MergeModes(r.q.Paths, a.Modes, best.Modes)
			return a.Hints, nil
		case a.err != nil && failure != nil:
			failure = a.err
		case a.err != nil:
		case failure != nil:
			close(r.answered)
			failure = nil
			best = a.Hints
		case best.Modes == nil:
			best = a.Hints
		default:
			best.Modes = folder.MergeModes(r.q.Paths, best.Modes, a.Modes)
		}
	}
	if ctx.Err() != nil {
		return control.Hints{}, ctx.Err()
	}
	return best, failure
}

// tighten merges modes with those of a few more servers. A change of modes keeps the GUID, so the
// server that has answered may not know of it.
func (r *hintRace) tighten(ctx context.Context, locate hintLocator, modes []byte) []byte {
	ctx, cancel := context.WithTimeout(ctx, hintWindow)
	defer cancel()
	q := r.q
	q.Times = false
	answers := make(chan hintAnswer, hintWitnesses)
	pending := 0
	for server, err := range locate(ctx, q.Folder) {
		if _, asked := r.asked.Load(server.Peer.ID); asked || err != nil || r.history.Banned(string(server.Peer.ID)) {
			continue
		}
		go func() {
			h, err := r.client(ctx, q, server, new(atomic.Int64))
			answers <- hintAnswer{h, err}
		}()
		pending++
		if pending == hintWitnesses {
			break
		}
	}
	for range pending {
		if a := <-answers; a.err == nil {
			modes = folder.MergeModes(q.Paths, modes, a.Modes)
		}
	}
	return modes
}

func (r *hintRace) isComplete(a hintAnswer) bool {
	return a.err == nil && a.Modes != nil && (a.Times != nil || !r.q.Times)
}

func (r *hintRace) send(ctx context.Context, a hintAnswer) {
	select {
	case r.answers <- a:
	case <-ctx.Done():
	}
}

// askInTurn asks the next server whenever an answer is incomplete, late or not expected.
func (r *hintRace) askInTurn(ctx context.Context, servers iter.Seq2[tapestry.Replica, error]) {
	defer close(r.answers)
	var asking sync.WaitGroup
	defer asking.Wait()
	next := job.NewSignal()
	delay := hintHedge
	for server, err := range servers {
		if err != nil {
			r.send(ctx, hintAnswer{err: err})
			continue
		}
		r.asked.Store(server.Peer.ID, true)
		seemsDead := !server.Measured && !r.history.Healthy(string(server.Peer.ID))
		startTimeout := hintStartTimeout
		if seemsDead {
			startTimeout = hintHedge
		}
		var received atomic.Int64
		asking.Go(func() {
			a := r.ask(ctx, server, startTimeout+hintRoundTrips*server.RTT, &received)
			r.send(ctx, a)
			if !r.isComplete(a) {
				next.Notify()
			}
		})
		if seemsDead {
			continue
		}
		select {
		case <-next:
		case <-time.After(delay):
			if received.Load() > 0 {
				delay = min(2*delay, hintSilence)
			}
		case <-ctx.Done():
			return
		}
	}
}

// ask asks one server. Its time is limited only once another has answered.
func (r *hintRace) ask(ctx context.Context, server tapestry.Replica, startTimeout time.Duration, received *atomic.Int64) hintAnswer {
	attempt, cancel := context.WithCancel(ctx)
	defer cancel()
	began := time.Now()
	left := func() time.Duration {
		if n := received.Load(); n > 0 {
			return hintSilence + time.Duration(n)*hintByteTime - time.Since(began)
		}
		return startTimeout - time.Since(began)
	}
	go func() {
		defer cancel()
		select {
		case <-r.answered:
		case <-attempt.Done():
		}
		for left() > 0 && attempt.Err() == nil {
			job.Sleep(attempt, left())
		}
	}()
	h, err := r.client(attempt, r.q, server, received)
	if err != nil && ctx.Err() == nil && left() <= 0 {
		r.history.Failed(string(server.Peer.ID))
	}
	return hintAnswer{h, err}
}
