package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// foundingClaim is kept while this node's seeds are no members either: fresh hosts that name each
// other. Among those that can be reached the one with the smallest ID founds the overlay, and the
// others join it (docs/protocol/membership.md §5.7).
type foundingClaim struct {
	call  env.Call  // of the join
	since mono.Time // since when this node has had the smallest ID of all that refuse it, 0 if it has not
	turn  int       // turn of the join at that time
}

// foundAfter is how long this node must have had the smallest ID before it founds an overlay. If
// two nodes both think so, they have not heard of each other. Their overlays merge like any
// others.
const foundAfter = 3 * time.Second

// quickRounds is in how many rounds the seeds are asked sooner that are no members either: the one
// that founds the overlay has to ask all others first. Later rounds are slow again, or a join would
// run out of rounds while a name server keeps everybody waiting.
const quickRounds = 5

// joinRefused handles a join request that has reached no member. This node asks the next seed
// soon. It founds the overlay if it has had the smallest ID while each seed was asked. Only the
// first refusal of a request counts: a seed that goes on refusing must not keep this node from the
// others.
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
	case !smallest, m.join.more: // a seed that is not known yet may be a member
		f.since = 0
	case f.since == 0:
		f.since, f.turn = e.Now(), m.join.turn
	case e.Now().Sub(f.since) >= foundAfter && m.join.turn-f.turn >= len(m.join.seeds):
		m.activate(e)
		return
	}
	if trail := wire.IDs(r.Trail); r.Refusal == wire.Refusal_REFUSAL_UNSURE && len(trail) > 0 {
		m.excludeIfUnreached(trail[len(trail)-1])
	}
	if r.Refusal == wire.Refusal_REFUSAL_NOT_JOINED {
		m.join.fresh++
	}
	m.join.reach(refused)
	m.join.shortfall = "led to a refusal: " + r.Refusal.Name()
	pause := m.cfg.JoinTimeout / 3
	if r.Refusal == wire.Refusal_REFUSAL_NOT_JOINED && m.join.turn <= quickRounds*len(m.join.seeds) {
		pause /= time.Duration(min(len(m.join.seeds), 4))
	}
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerJoin}, env.Jitter(e, pause))
}
