package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// unreachableNode is a node that lives and does not answer this one: links are not transitive
// (docs/adr/0015-links-are-not-transitive.md). It is in no table, and it does not count as gone.
// Requests whose root it may be go through a node that reaches it.
type unreachableNode struct {
	reachedBy     idspace.ID // a node that reaches it
	generation    uint64     // its own when that was found out
	confirmedAt   mono.Time  // when that was last found out
	retryAt       mono.Time  // when to probe it again
	nobodyReached bool       // at the last probe nobody was known to reach it
}

const (
	// maxUnreachable bounds how many are remembered.
	maxUnreachable = 64
	// unreachableFor is how long they are remembered after they were last found to be reached by
	// others.
	unreachableFor = 10 * time.Minute
)

// markUnreachable notes that a node lives and is out of reach, and leaves it alone for a while. A
// link that it opens is closed again each time, so that must not happen twice a minute.
func (m *Member) markUnreachable(e env.Env, id, by idspace.ID) {
	until := e.Now().Add(m.cfg.Forgotten + env.Jitter(e, m.cfg.Forgotten/4))
	m.known.ignoreUntil(id, until)
	if _, known := m.unreachable[id]; !known {
		e.Post(&env.OutOfReach{Peer: id})
	}
	m.clearUnreachable(id)
	m.expireUnreachable(e)
	if len(m.unreachable) < maxUnreachable {
		a := unreachableNode{reachedBy: by, confirmedAt: e.Now(), retryAt: until}
		if p := m.known.find(id); p != nil {
			a.generation = p.stamp.Generation
		}
		m.unreachable[id] = a
		m.tables.Away = append(m.tables.Away, id)
	}
}

// retryBeforeDeath reports whether an unreachable node that did not answer, and that nobody is
// known to reach now, still counts as alive. It gets one more probe: the gate asks few others and
// does not wait for them, so that one lost packet would look like a death. Meanwhile the witness
// asks the node that reached it last.
func (m *Member) retryBeforeDeath(e env.Env, id idspace.ID) bool {
	a, ok := m.unreachable[id]
	if !ok || a.nobodyReached && !e.Now().Before(a.retryAt) {
		return false
	}
	if !a.nobodyReached {
		a.nobodyReached, a.retryAt = true, e.Now().Add(env.Jitter(e, m.cfg.Forgotten/4))
		m.unreachable[id] = a
		m.known.ignoreUntil(id, a.retryAt)
	}
	return true
}

// clearUnreachable notes that a node is in reach again, or dead.
func (m *Member) clearUnreachable(id idspace.ID) {
	if _, ok := m.unreachable[id]; ok {
		delete(m.unreachable, id)
		m.tables.Away = slices.DeleteFunc(m.tables.Away, func(at idspace.ID) bool { return at == id })
	}
}

// expireUnreachable forgets unreachable nodes that nobody has reached for long. A dead node is
// not named any more, and so not probed.
func (m *Member) expireUnreachable(e env.Env) {
	for _, id := range slices.Clone(m.tables.Away) {
		if e.Now().Sub(m.unreachable[id].confirmedAt) > unreachableFor {
			m.clearUnreachable(id)
		}
	}
}

// Reaches returns a neighbor that last reached a node which this one cannot reach, zero if there
// is none.
func (m *Member) Reaches(id idspace.ID) (by idspace.ID) {
	if a, ok := m.unreachable[id]; ok && m.links.Linked(a.reachedBy) {
		return a.reachedBy
	}
	return by
}

// freshRelay is Reaches as long as it was confirmed lately, else zero.
func (m *Member) freshRelay(e env.Env, id idspace.ID) (by idspace.ID) {
	if e.Now().Before(m.unreachable[id].retryAt) {
		return m.Reaches(id)
	}
	return by
}
