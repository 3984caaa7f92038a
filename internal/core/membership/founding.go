package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// foundingClaim tracks whether this node should found the overlay. When new nodes list each other
// as seeds and none is a member yet, the reachable node with the smallest ID founds the overlay and
// the others join it (docs/protocol/membership.md §5.7).
type foundingClaim struct {
	call  env.Call  // the join that the claim belongs to
	since mono.Time // since when this node's ID is smaller than every refuser's; 0 if it is not
	turn  int       // joinAttempt.turn when since was set
}

// foundingDelay is how long this node must have had the smallest ID before it founds an overlay.
// Two nodes that do not know of each other may both found one; the overlays later merge like any
// partition.
const foundingDelay = 3 * time.Second

// quickRounds is the number of initial rounds with a shortened retry delay after a seed that has
// not joined either. The short delay speeds up founding, since the founder must first try every
// seed. Later rounds use the normal delay, so that waiting for slow DNS does not exhaust the
// rounds.
const quickRounds = 5

// joinRefused handles a refused join request by scheduling an attempt through the next seed. It
// founds the overlay instead if this node has had the smallest ID for a full round of seeds. Only
// the first refusal of a request counts, so that a seed cannot delay the next attempt by repeating
// its refusal.
func (m *Member) joinRefused(e env.Env, r *wire.Routed) {
	if m.join.stage != seeking {
		return
	}
	f := &m.foundingClaim
	if f.call != m.join.call {
		*f = foundingClaim{call: m.join.call}
	}
	smallest := r.Refusal == wire.Refusal_REFUSAL_NOT_JOINED &&
		!slices.ContainsFunc(wire.IDs(r.Trail), func(id idspace.ID) bool { return idspace.Compare(id, m.tables.Self) < 0 })
	switch {
	case !smallest, m.join.more: // a seed that is not yet discovered may be a member
		f.since = 0
	case f.since == 0:
		f.since, f.turn = e.Now(), m.join.turn
	case e.Now().Sub(f.since) >= foundingDelay && m.join.turn-f.turn >= len(m.join.seeds):
		m.activate(e)
		return
	}
	if trail := wire.IDs(r.Trail); r.Refusal == wire.Refusal_REFUSAL_UNSURE && len(trail) > 0 {
		m.excludeIfUnreached(trail[len(trail)-1])
	}
	if r.Refusal == wire.Refusal_REFUSAL_NOT_JOINED {
		m.join.notJoinedRefusals++
	}
	m.join.advance(refused)
	m.join.failure = "join request refused: " + r.Refusal.Name()
	delay := m.cfg.JoinTimeout / 3
	if r.Refusal == wire.Refusal_REFUSAL_NOT_JOINED && m.join.turn <= quickRounds*len(m.join.seeds) {
		delay /= time.Duration(min(len(m.join.seeds), 4))
	}
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerJoin}, env.Jitter(e, delay))
}
