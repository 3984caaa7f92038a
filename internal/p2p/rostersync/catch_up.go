package rostersync

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/roster"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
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

// An outcome is the result of asking a peer for its roster. Higher values tell more.
type outcome int

const (
	pending outcome = iota
	unreachable
	uninformed // it has answered, but keeps no roster or is catching up itself
	informed
)

func outcomeOf(g greeting) outcome {
	if g.CatchingUp {
		return uninformed
	}
	return informed
}

// A catchUp decides when a restarted node has heard enough of its neighbors.
type catchUp struct {
	saved  *roster.Roster // of the previous run
	former []idspace.ID
	begun  sync.Once
	over   context.Context
	end    context.CancelFunc

	mu       sync.Mutex
	outcomes map[idspace.ID]outcome
}

func newCatchUp(saved *roster.Roster, former []idspace.ID) *catchUp {
	c := &catchUp{saved: saved, former: former, outcomes: map[idspace.ID]outcome{}}
	c.over, c.end = context.WithCancel(context.Background())
	return c
}

func (c *catchUp) isOver() bool { return c.over.Err() != nil }

// record notes the outcome for a peer, whose statements r includes. Only the peers that the
// previous run knew count, because a removed host can have any number of other identities.
func (c *catchUp) record(r *roster.Roster, peer idspace.ID, o outcome) {
	if c.isOver() || (!c.saved.Lists(peer) && !slices.Contains(c.former, peer)) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.outcomes[peer] = max(c.outcomes[peer], o)
	if c.suffices(r) {
		c.end()
	}
}

func (c *catchUp) suffices(r *roster.Roster) bool {
	answered, caughtUp := 0, 0
	for peer, o := range c.outcomes {
		if o == unreachable || !r.Admits(peer) {
			continue
		}
		answered++
		if o == informed {
			caughtUp++
		}
	}
	awaited := func(peer idspace.ID) bool { return c.outcomes[peer] == pending && r.Admits(peer) }
	return caughtUp >= enoughAnswers || (answered > 1 && !slices.ContainsFunc(c.former, awaited))
}

// askContacts starts the timeout, and asks nodes that the join might not reach if it goes through a
// removed host.
func (k *Keeper) askContacts() {
	ctx, c := k.jobs.Context(), k.catchUp
	k.jobs.Go(func() {
		if !job.Sleep(ctx, askDelay) {
			return
		}
		contacts := slices.Concat(k.transport.Contacts(), c.former[:min(len(c.former), maxAsked)])
		slices.SortFunc(contacts, idspace.Compare)
		for _, peer := range slices.Compact(contacts) {
			k.jobs.Go(func() {
				if k.transport.Dial(ctx, peer) == nil {
					k.Sync(peer)
				} else if ctx.Err() == nil {
					c.record(k.Roster(), peer, unreachable)
				}
			})
		}
		if job.Sleep(ctx, catchUpTimeout-askDelay) {
			c.end()
		}
	})
}
