package cache

import (
	"context"
	"errors"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// A state is what a download is doing.
type state int

const (
	starting    state = iota + 1 // it has no source
	searching                    // it asks the peers that announce the blob (search.go)
	claiming                     // it asks the root which machine uses the origin (claims.go)
	queueing                     // it waits for its predecessor in a chain (queue.go)
	waiting                      // it pauses between two rounds of the search
	fallingBack                  // it chooses between the origin, slow peers and failure
	usingPeers                   // it receives from peers, and races other sources (rivals.go)
	usingOrigin                  // it receives from the origin, and samples peers if that crawls (crawl.go)
	ended
)

// An event is the outcome of a state's step.
type event int

const (
	ready      event = iota // the next round of the search may start
	accepted                // a peer serves this machine
	chained                 // the peers form a chain, for which this machine may queue
	notYet                  // a peer may be able to serve later
	needsClaim              // no peer serves, so one machine must use the origin
	noPeer                  // no peer is worth waiting for
	retry                   // the usable sources have changed
	finished                // the file is complete, or download.err is set
)

type transitions map[event]state

// downloadStates has the step of each state, and the state that follows each of its events. A step
// returns only the events of its row.
var downloadStates = [ended]struct {
	step func(*download, context.Context) event
	next transitions
}{
	starting:    {(*download).stepStart, transitions{ready: searching, noPeer: fallingBack}},
	searching:   {(*download).stepSearch, transitions{accepted: usingPeers, chained: queueing, notYet: waiting, noPeer: fallingBack, needsClaim: claiming}},
	claiming:    {(*download).stepClaim, transitions{accepted: usingPeers, chained: queueing, notYet: waiting, noPeer: fallingBack}},
	queueing:    {(*download).stepQueue, transitions{accepted: usingPeers, ready: searching}},
	waiting:     {(*download).stepWait, transitions{ready: searching, noPeer: fallingBack}},
	fallingBack: {(*download).stepFallBack, transitions{retry: starting, finished: ended, noPeer: usingOrigin}},
	usingPeers:  {(*download).stepPeers, transitions{retry: starting, finished: ended}},
	usingOrigin: {(*download).stepOrigin, transitions{retry: starting, finished: ended}},
}

// receive uses one source after the other until the file is complete.
func (d *download) receive(ctx context.Context) error {
	if err := d.file.Rehash(); err != nil {
		return err
	}
	for s := starting; s != ended; {
		row := downloadStates[s]
		s = row.next[row.step(d, ctx)]
	}
	return d.err
}

func (d *download) stepStart(context.Context) event {
	d.moveTo(position{})
	if d.originOnly && d.hasOrigin() {
		return noPeer
	}
	d.round = &round{began: time.Now()}
	return ready
}

func (d *download) stepSearch(ctx context.Context) event {
	r := &round{
		began: d.round.began, next: time.Now().Add(minInterval), excluded: len(d.excluded.list()),
		asked: map[peer.ID]bool{}, empty: map[peer.ID]bool{},
	}
	d.round = r
	r.stream = d.tryKnown(ctx, r)
	switch {
	case r.stream != nil:
		return accepted
	case r.metChain:
		return chained
	case r.busy, r.pending && !d.hasOrigin():
		return notYet
	case !d.hasOrigin(), d.local.private(d.digest):
		return noPeer
	}
	return needsClaim
}

func (d *download) stepClaim(ctx context.Context) event {
	if d.claim(ctx) {
		return noPeer
	}
	r := d.round
	delete(r.asked, d.holder.ID)
	r.referrals = []peer.AddrInfo{d.holder}
	r.stream = d.tryChain(ctx, r)
	switch {
	case r.stream != nil:
		return accepted
	case r.metChain:
		return chained
	}
	return notYet
}

func (d *download) stepQueue(ctx context.Context) event {
	d.round.stream = d.queue(ctx, d.round)
	if d.round.stream == nil {
		return ready // A failed queue is followed by another round, however long it has taken.
	}
	return accepted
}

func (d *download) stepWait(ctx context.Context) event {
	if time.Since(d.round.began) > searchTimeout || ctx.Err() != nil {
		return noPeer
	}
	if len(d.excluded.list()) == d.round.excluded {
		job.Sleep(ctx, time.Until(d.round.next))
	}
	return ready
}

func (d *download) stepFallBack(context.Context) event {
	if !d.hasOrigin() && d.excluded.readmitSlow(d.furthest) {
		return retry
	}
	if d.originErr != nil {
		d.err = d.originErr
		return finished
	}
	return noPeer
}

func (d *download) stepPeers(ctx context.Context) event {
	first := d.round.stream
	err := d.fromPeers(ctx, first, d.round)
	if !errors.Is(err, transfer.ErrNoPeers) || ctx.Err() != nil {
		d.err = err
		return finished
	}
	logger.Infow("a peer has failed; trying another source", "sha256", d.digest, "peer", first.peer.ID, "error", err)
	if d.file.Have() <= d.furthest {
		d.excluded.add(first.peer.ID)
	}
	d.furthest = max(d.furthest, d.file.Have())
	return retry
}

// stepOrigin ends with ErrNotFound if the blob has no origin.
func (d *download) stepOrigin(ctx context.Context) event {
	err := d.raceOrigin(ctx)
	if errors.Is(err, errOriginSlow) {
		d.originOnly = false
		return retry
	}
	if !errors.Is(err, ErrUnavailable) || ctx.Err() != nil {
		d.err = err
		return finished
	}
	// A peer may have the blob by now, and a slow one is better than none.
	d.originErr = err
	d.excluded.readmitAll()
	return retry
}
