package share

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/files/folder"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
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
	// hintPermsWindow replaces hintWindow on request, and also applies to the servers asked earlier.
	hintPermsWindow = 2 * hintStartTimeout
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
		r := hintPoll{q: q, history: history, client: ask, answers: make(chan hintAnswer), answered: make(chan struct{})}
		answers, err := r.run(ctx, locate)
		if err == nil || errors.Is(err, tapestry.ErrNotFound) || time.Since(began) > hintStartTimeout || !job.Sleep(ctx, pause) {
			merged := mergeHints(q.Paths, answers)
			if q.Perms {
				merged.Unanswered = r.asked - len(answers)
			}
			return merged, err
		}
	}
}

// mergeHints returns the strictest modes of the answers, and the first times.
func mergeHints(paths int, answers []control.Hints) (merged control.Hints) {
	for _, a := range answers {
		if merged.Modes == nil {
			merged.Modes = a.Modes
		} else {
			merged.Modes = folder.MergeModes(paths, merged.Modes, a.Modes)
		}
		if merged.Times == nil {
			merged.Times = a.Times
		}
	}
	return merged
}

// A hintPoll asks one server after another, without waiting for slow ones.
type hintPoll struct {
	q        control.HintsRequest
	history  *transfer.History
	client   hintClient
	answers  chan hintAnswer // closed after the last one
	answered chan struct{}   // closed after the first valid answer
	asked    int             // servers; valid once answers is closed
}

type hintAnswer struct {
	control.Hints
	err error
}

// run returns the valid answers up to the first complete one, and those of the witnesses.
func (r *hintPoll) run(ctx context.Context, locate hintLocator) (valid []control.Hints, failure error) {
	polling, endPoll := context.WithCancel(ctx)
	defer endPoll()
	searching, endSearch := context.WithCancel(polling)
	defer endSearch()
	go r.askInTurn(polling, searching, locate(polling, r.q.Folder))
	window := hintWindow
	if r.q.Perms {
		window = hintPermsWindow
	}
	failure = tapestry.ErrNotFound
	for a := range r.answers {
		if a.err != nil {
			failure = a.err
			continue
		}
		if valid == nil {
			close(r.answered)
		}
		valid = append(valid, a.Hints)
		if r.isComplete(a) && searching.Err() == nil {
			endSearch()
			time.AfterFunc(window, endPoll)
		}
	}
	if ctx.Err() != nil || valid == nil {
		return nil, cmp.Or(ctx.Err(), failure)
	}
	return valid, nil
}

func (r *hintPoll) isComplete(a hintAnswer) bool {
	return a.err == nil && a.Modes != nil && (a.Times != nil || !r.q.Times)
}

// askInTurn asks the next server whenever an answer is incomplete or late. Once the
// search has ended, it asks the witnesses: a change of modes keeps the GUID, so the server that has
// answered may not know of it.
func (r *hintPoll) askInTurn(polling, searching context.Context, servers iter.Seq2[tapestry.Replica, error]) {
	defer close(r.answers)
	var asking sync.WaitGroup
	defer asking.Wait()
	next := job.NewSignal()
	delay := hintHedge
	witnesses := 0
	waiting := searching
	if r.q.Perms {
		waiting = polling
	}
	for server, err := range servers {
		switch {
		case err != nil:
			r.answers <- hintAnswer{err: err}
		case searching.Err() == nil:
			r.asked++
			var received atomic.Int64
			asking.Go(func() {
				a := r.ask(waiting, server, &received)
				r.answers <- a
				if !r.isComplete(a) {
					next.Notify()
				}
			})
			select {
			case <-next:
			case <-searching.Done():
			case <-time.After(delay):
				if received.Load() > 0 {
					delay = min(2*delay, hintSilence)
				}
			}
		case r.q.File: // A witness has the mode of another copy, which its umask may have narrowed.
			return
		case !r.history.Banned(string(server.Peer.ID)):
			asking.Go(func() { r.answers <- r.askWitness(polling, server) })
			r.asked++
			witnesses++
			if witnesses == hintWitnesses {
				return
			}
		}
	}
}

func (r *hintPoll) askWitness(ctx context.Context, server tapestry.Replica) hintAnswer {
	q := r.q
	q.Times = false
	h, err := r.client(ctx, q, server, new(atomic.Int64))
	return hintAnswer{h, err}
}

// ask asks one server. Its time is limited only once another has answered.
func (r *hintPoll) ask(ctx context.Context, server tapestry.Replica, received *atomic.Int64) hintAnswer {
	startTimeout := hintStartTimeout + hintRoundTrips*server.RTT
	if !server.Measured && !r.history.Healthy(string(server.Peer.ID)) { // It is probably dead.
		startTimeout = hintHedge
	}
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
