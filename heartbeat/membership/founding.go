package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// foundingClaim tracks whether this node should found (start) a new overlay. New nodes may list
// each other as seeds while none of them is a member yet. The reachable node with the smallest ID
// then founds the overlay, and the others join it (docs/protocol/membership.md §5.7).
type foundingClaim struct {
	call  env.Call  // the join that the claim belongs to
	since mono.Time // since when all refusals came from nodes with larger IDs; else 0
	turn  int       // number of join attempts at time since
	// reached lists the nodes on the trails of those refusals. It outlasts the discovery of seeds.
	reached []idspace.ID
}

// hasReachedAll reports whether the refused requests have passed through all the given seeds.
func (f *foundingClaim) hasReachedAll(seeds []idspace.ID) bool {
	return !slices.ContainsFunc(seeds, func(id idspace.ID) bool { return !slices.Contains(f.reached, id) })
}

// foundingDelay is how long this node must have had the smallest ID among the joining nodes before
// it founds an overlay. Two nodes that do not know of each other may each found an overlay. The two
// overlays later merge, as after a partition.
const foundingDelay = 3 * time.Second

// quickRounds is the number of initial rounds through the seed list that use a short retry delay
// when a seed refuses because it has not joined either. The short delay speeds up founding an
// overlay, since the founder must first try every seed. Later rounds use the normal delay, so that
// waiting for slow DNS does not use up all rounds.
const quickRounds = 5

// onRefused handles the refusal of this node's join request. Normally it schedules an attempt
// through the next seed. If for a whole round of seeds only non-members with larger IDs have
// answered, this node founds the overlay instead. Repeated refusals of one request are ignored, so
// that a seed cannot keep delaying the next attempt.
func (j *joiner) onRefused(e env.Env, r *wire.Routed) {
	if j.attempt.stage != seeking || j.attempt.suspended() {
		return
	}
	f := &j.foundingClaim
	if f.call != j.attempt.call {
		*f = foundingClaim{call: j.attempt.call}
	}
	smallest := r.Refusal == wire.Refusal_REFUSAL_NOT_JOINED &&
		!slices.ContainsFunc(wire.IDs(r.Trail), func(id idspace.ID) bool { return idspace.Compare(id, j.tables.Self) < 0 })
	f.reached = append(f.reached, wire.IDs(r.Trail)...)
	switch {
	case !smallest, j.attempt.more: // a seed that is not yet discovered may be a member
		f.since = 0
		f.reached = nil
	case f.since == 0:
		f.since, f.turn = e.Now(), j.attempt.turn
	}
	turns := j.attempt.turn - f.turn
	hasWaited := e.Now().Sub(f.since) >= foundingDelay && turns >= len(j.attempt.seeds)
	askedAll := turns+1 >= len(j.attempt.seeds) || f.hasReachedAll(j.attempt.seeds)
	if f.since != 0 && (hasWaited || (j.attempt.eager && askedAll)) {
		j.activate(e)
		return
	}
	if trail := wire.IDs(r.Trail); r.Refusal == wire.Refusal_REFUSAL_UNSURE && len(trail) > 0 {
		j.excludeIfUnreached(trail[len(trail)-1])
	}
	if r.Refusal == wire.Refusal_REFUSAL_NOT_JOINED {
		j.attempt.notJoinedRefusals++
	}
	j.attempt.advance(refused)
	j.attempt.failure = "join request refused: " + r.Refusal.Name()
	delay := JoinTimeout / 3
	if r.Refusal == wire.Refusal_REFUSAL_NOT_JOINED && j.attempt.turn <= quickRounds*len(j.attempt.seeds) {
		if delay /= time.Duration(min(len(j.attempt.seeds), 4)); j.attempt.eager {
			delay = JoinTimeout / 12
		}
	}
	e.SetTimer(joinTimer, env.Jitter(e, delay))
}
