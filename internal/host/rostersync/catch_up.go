package rostersync

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

const (
	// catchUpTimeout bounds how long a restarted node waits for its neighbors' rosters.
	catchUpTimeout = 3 * time.Second
	// enoughAnswers is the number of neighbors that end the wait, if they have caught up themselves.
	enoughAnswers = 3
	// askDelay is how long the links of the join get, before the node dials for answers.
	askDelay = 250 * time.Millisecond
	// maxAsked is the number of former neighbors that it dials.
	maxAsked = 8
)

// A catchUp decides when a restarted node has heard enough of its neighbors.
type catchUp struct {
	former []idspace.ID
	begun  sync.Once
	over   context.Context
	end    context.CancelFunc

	mu      sync.Mutex
	answers map[idspace.ID]greeting
}

func newCatchUp(former []idspace.ID) *catchUp {
	c := &catchUp{former: former, answers: map[idspace.ID]greeting{}}
	c.over, c.end = context.WithCancel(context.Background())
	return c
}

func (c *catchUp) isOver() bool { return c.over.Err() != nil }

// answered records that r includes the statements of a peer. Unknown peers do not count, because a
// removed host can create any number of them.
func (c *catchUp) answered(r *roster.Roster, peer idspace.ID, g greeting) {
	if c.isOver() || !r.Lists(peer) && !slices.Contains(c.former, peer) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.answers[peer] = g
	if c.suffices(r) {
		c.end()
	}
}

func (c *catchUp) suffices(r *roster.Roster) bool {
	admitted, caughtUp := 0, 0
	for peer, g := range c.answers {
		if !r.Admits(peer) {
			continue
		}
		admitted++
		if !g.CatchingUp {
			caughtUp++
		}
	}
	awaited := func(peer idspace.ID) bool {
		_, answered := c.answers[peer]
		return !answered && r.Admits(peer)
	}
	return caughtUp >= enoughAnswers || admitted > 1 && !slices.ContainsFunc(c.former, awaited)
}

// askContacts starts the timeout, and asks nodes that the join might not reach if it goes through a
// removed host.
func (k *Keeper) askContacts() {
	ctx, c := k.jobs.Context(), k.catchUp
	k.jobs.Go(func() {
		if !job.Sleep(ctx, askDelay) || c.isOver() {
			return
		}
		contacts := slices.Concat(k.transport.Contacts(), c.former[:min(len(c.former), maxAsked)])
		slices.SortFunc(contacts, idspace.Compare)
		for _, peer := range slices.Compact(contacts) {
			k.jobs.Go(func() {
				if k.transport.Dial(ctx, peer) == nil {
					k.Sync(peer)
				}
			})
		}
		if job.Sleep(ctx, catchUpTimeout-askDelay) {
			c.end()
		}
	})
}
