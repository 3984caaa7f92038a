package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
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

// joinAdvances reports whether an insertion that has timed out is merely slow: its surrogate is not
// known to have failed, and this node is still opening links.
func (m *Member) joinAdvances(e env.Env) bool {
	if m.join.stage == seeking { // Only an insertion makes other nodes than the seeds connect.
		return m.join.turn == 1 && m.join.extensions < 2 && len(m.incoming.opened) > 1
	}
	if m.join.stage != inserting || m.join.extensions == maxExtensions || e.Conn(m.join.surrogate).State != env.Open {
		return false
	}
	return m.links.Linked(m.join.surrogate) && m.neighbors.unchangedFor(rowList, e.Now()) < 2*extensionTime
}

func (m *Member) extendJoin(e env.Env) {
	m.join.extensions++
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerJoin}, extensionTime)
	if !m.join.inserted {
		e.Post(&env.Unheard{Peer: m.join.surrogate})
	}
	m.joinProgress(e)
}

// suspendJoin handles the cancellation of the join. If that is slow but advances, its links stay
// briefly, because the caller may retry. The node does not become a member meanwhile.
func (m *Member) suspendJoin(e env.Env) {
	if slow := m.join.turn > 1 || m.join.extensions > 0; !slow || m.join.stage == draining || m.tables.Leaves.Len() == 0 {
		m.abandon(e)
		return
	}
	m.join.suspendedUntil = e.Now().Add(suspensionTimeout)
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerJoin}, suspensionTimeout)
}

// resumeJoin continues a suspended join for j. If j is for another overlay or role, it starts over.
func (m *Member) resumeJoin(e env.Env, j *env.JoinRequest) {
	if j.Client || !slices.ContainsFunc(j.Seeds, func(id idspace.ID) bool { return slices.Contains(m.join.seeds, id) }) {
		m.abandon(e)
		e.Post(j)
		return
	}
	m.join.call, m.join.suspendedUntil, m.join.extensions = j.Call, 0, 0
	m.addSeeds(&env.Seeds{IDs: j.Seeds})
	m.join.more = j.More
	m.partition.setSeeds(m.join.seeds)
	m.extendJoin(e)
}
