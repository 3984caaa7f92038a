package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// unreachableNode is a live node that other nodes can reach but this node cannot
// (docs/adr/0015-links-are-not-transitive.md). Such a node is not in the tables, but does not count
// as dead either. If it may be the root of a request's key, the request is relayed through a
// neighbor that can reach it.
type unreachableNode struct {
	reachedBy     idspace.ID // a neighbor that can reach the node
	generation    uint64     // the node's generation at confirmedAt
	confirmedAt   mono.Time  // when a neighbor last reported reaching the node
	retryAt       mono.Time  // earliest time of the next probe
	nobodyReached bool       // the last probe found no neighbor that can reach the node
}

const (
	// maxUnreachable limits the number of tracked unreachable nodes.
	maxUnreachable = 64
	// unreachableTTL is how long an unreachable node is tracked after a neighbor last reached it.
	unreachableTTL = 10 * time.Minute
)

// markUnreachable records that node id is alive but reachable only through node by, and suspends
// probes of id for over a minute. The pause is long because a failed probe does harm: it also
// closes any link that id has opened to this node.
func (m *Member) markUnreachable(e env.Env, id, by idspace.ID) {
	until := e.Now().Add(deadRetryDelay + env.Jitter(e, deadRetryDelay/4))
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

// retryBeforeDeath is called when a probe of node id has failed, both directly and through
// neighbors. It returns true if id should count as alive until one more probe has failed. Only
// nodes marked as unreachable get this retry.
//
// The retry is needed because the probe of a non-neighbor goes through only a few neighbors and
// does not wait for their replies, so a single lost packet would look like a death. Until the
// retry, hole checks query the neighbor that last reached id.
func (m *Member) retryBeforeDeath(e env.Env, id idspace.ID) bool {
	a, ok := m.unreachable[id]
	if !ok || a.nobodyReached && !e.Now().Before(a.retryAt) {
		return false
	}
	if !a.nobodyReached {
		a.nobodyReached, a.retryAt = true, e.Now().Add(env.Jitter(e, deadRetryDelay/4))
		m.unreachable[id] = a
		m.known.ignoreUntil(id, a.retryAt)
	}
	return true
}

// clearUnreachable stops tracking id as unreachable, because it has responded or is dead.
func (m *Member) clearUnreachable(id idspace.ID) {
	if _, ok := m.unreachable[id]; ok {
		delete(m.unreachable, id)
		m.tables.Away = slices.DeleteFunc(m.tables.Away, func(at idspace.ID) bool { return at == id })
	}
}

// expireUnreachable forgets the unreachable nodes that no neighbor has reached for unreachableTTL.
// Without expiry, such a node would be tracked forever after its death: peers stop listing a dead
// node, so it would never be probed again.
func (m *Member) expireUnreachable(e env.Env) {
	for _, id := range slices.Clone(m.tables.Away) {
		if e.Now().Sub(m.unreachable[id].confirmedAt) > unreachableTTL {
			m.clearUnreachable(id)
		}
	}
}

// Reaches returns the linked neighbor that last reached the unreachable node id, or the zero ID if
// there is none.
func (m *Member) Reaches(id idspace.ID) (by idspace.ID) {
	if a, ok := m.unreachable[id]; ok && m.links.Linked(a.reachedBy) {
		return a.reachedBy
	}
	return by
}

// freshRelay returns a neighbor that can reach the unreachable node id, like Reaches. It returns
// the zero ID if that information is old enough that id is due for another probe.
func (m *Member) freshRelay(e env.Env, id idspace.ID) (by idspace.ID) {
	if e.Now().Before(m.unreachable[id].retryAt) {
		return m.Reaches(id)
	}
	return by
}
