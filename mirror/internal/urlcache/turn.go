package urlcache

import (
	"context"
	"time"
)

// turnTimeout is how long a client waits for the turn of another, here or on another host.
const turnTimeout = 5 * time.Second

// awaitTurn takes the turn for the resource, or waits for the end of the current one.
func (u *request) awaitTurn() {
	own := make(chan struct{})
	other, taken := u.cache.turns.LoadOrStore(u.name, own)
	if taken {
		select {
		case <-other.(chan struct{}):
		case <-u.Context().Done():
		case <-time.After(turnTimeout - time.Since(u.arrived)):
			u.phase = queued
		}
	} else {
		u.turn, u.phase = own, queued
	}
	u.recall()
}

func (u *request) endTurn() {
	if u.turn != nil {
		u.cache.turns.Delete(u.name)
		close(u.turn)
		u.turn = nil
	}
}

// awaitElected learns the result of the elected host, unless that is this one.
func (u *request) awaitElected() {
	u.phase = awaitedElected
	ctx, cancel := context.WithDeadline(u.Context(), u.arrived.Add(turnTimeout))
	defer cancel()
	holder, mine := u.cache.Blobs.Elect(u.Context(), u.name)
	for asked := time.Now(); !mine && ctx.Err() == nil; asked = time.Now() {
		learn := u.learner(false)
		record, _ := u.cache.Blobs.AwaitRecord(ctx, holder, u.name, AwaitedKind) // A stalled holder fails at once next time.
		if learn(holder, record) || time.Since(asked) < awaitTimeout {
			break
		}
	}
}
