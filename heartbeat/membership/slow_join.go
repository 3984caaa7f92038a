package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A join on a slow link keeps its progress. Starting over would repeat the table transfer, the
// multicast and the hand-over on the link that was too slow for them once.

const (
	// extensionTime is the time that an insertion gains while it advances, up to maxExtensions times.
	extensionTime = time.Second
	maxExtensions = 12
	// suspensionTimeout is how long a canceled join can be resumed.
	suspensionTimeout = 2 * time.Second
)

// advances reports whether an insertion that has timed out is merely slow: its surrogate is not
// known to have failed, and this node is still opening links.
func (j *joiner) advances(e env.Env) bool {
	if j.attempt.stage == seeking { // Only an insertion makes other nodes than the seeds connect.
		return j.attempt.turn == 1 && j.attempt.extensions < 2 && len(j.incoming.opened) > 1
	}
	if j.attempt.stage != inserting || j.attempt.extensions == maxExtensions || e.Conn(j.attempt.surrogate).State != env.Open {
		return false
	}
	if !j.attempt.inserted && !e.Congested() { // The surrogate may be stalling on purpose.
		return false
	}
	return j.links.Linked(j.attempt.surrogate) && j.neighbors.unchangedFor(rowList, e.Now()) < 2*extensionTime
}

func (j *joiner) extend(e env.Env) {
	j.attempt.extensions++
	e.SetTimer(joinTimer, extensionTime)
	if !j.attempt.inserted {
		e.Post(&env.Unheard{Peer: j.attempt.surrogate})
	}
	j.drainIfReady(e)
}

// suspend handles the cancellation of the join. If that is slow but advances, its links stay
// briefly, because the caller may retry. The node does not become a member meanwhile.
func (j *joiner) suspend(e env.Env) {
	if slow := j.attempt.turn > 1 || j.attempt.extensions > 0; !slow || j.attempt.stage == draining || j.tables.Leaves.Len() == 0 {
		j.abandon(e)
		return
	}
	j.attempt.suspendedUntil = e.Now().Add(suspensionTimeout)
	e.SetTimer(joinTimer, suspensionTimeout)
}

// resume continues a suspended join for r. If r is for another overlay or role, it starts over.
func (j *joiner) resume(e env.Env, r *env.JoinRequest) {
	if r.Client || !slices.ContainsFunc(r.Seeds, func(id idspace.ID) bool { return slices.Contains(j.attempt.seeds, id) }) {
		j.abandon(e)
		e.Post(r)
		return
	}
	j.attempt.call, j.attempt.suspendedUntil, j.attempt.extensions = r.Call, 0, 0
	j.dropClientSeeds(r.Seeds)
	j.addSeeds(&env.Seeds{IDs: r.Seeds})
	j.attempt.more = r.More
	j.selfProbes.setSeeds(j.attempt.seeds)
	j.extend(e)
}

// replaceSilentSeed makes a neighbor the next seed if all seeds have been tried and the last has
// not responded, because a join on a congested link can outlive them.
func (j *joiner) replaceSilentSeed(e env.Env) {
	near := j.tables.Leaves.All()
	if e.Congested() && !j.attempt.seedAnswered && j.attempt.turn >= len(j.attempt.seeds) && len(near) > 0 {
		j.suggestSeed(near[e.Rand().IntN(len(near))])
	}
}
