package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// unreachableNode is a live node that other nodes can reach but this node cannot
// (docs/design/failures.md#indirect-probes). Such a node is not in the tables, but does not count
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

// unreachableSet tracks the live nodes that this node cannot reach directly.
//
// Invariant: nodes and tables.Away hold the same nodes, at most maxUnreachable.
type unreachableSet struct {
	nodeState

	nodes map[idspace.ID]unreachableNode
}

func (u *unreachableSet) has(id idspace.ID) bool {
	_, ok := u.nodes[id]
	return ok
}

// generation returns the generation in which node id was found unreachable.
func (u *unreachableSet) generation(id idspace.ID) uint64 { return u.nodes[id].generation }

func (u *unreachableSet) reset() {
	clear(u.nodes)
	u.tables.Away = nil
}

// add records that node id is alive but reachable only through node by, and suspends
// probes of id for over a minute. The pause is long because a failed probe does harm: it also
// closes any link that id has opened to this node.
func (u *unreachableSet) add(e env.Env, id, by idspace.ID) {
	until := e.Now().Add(deadRetryDelay + env.Jitter(e, deadRetryDelay/4))
	u.known.ignoreUntil(id, until)
	if !u.has(id) {
		e.Post(&env.OutOfReach{Peer: id, WasNeighbor: u.tables.Has(id)})
	}
	u.remove(id)
	u.expire(e)
	u.makeRoomFor(id)
	if len(u.nodes) < maxUnreachable {
		u.nodes[id] = unreachableNode{reachedBy: by, generation: u.known.generation(id), confirmedAt: e.Now(), retryAt: until}
		u.tables.Away = append(u.tables.Away, id)
	}
}

// makeRoomFor removes a node from a full set if id would be the first of its slot, and another slot
// has several. A multicast needs one node of each slot.
func (u *unreachableSet) makeRoomFor(id idspace.ID) {
	t := u.tables
	sharesSlot := func(a idspace.ID) bool {
		return slices.ContainsFunc(t.Away, func(b idspace.ID) bool {
			return a != b && u.sameSlot(b, a)
		})
	}
	if len(u.nodes) < maxUnreachable || sharesSlot(id) {
		return
	}
	if i := slices.IndexFunc(t.Away, sharesSlot); i >= 0 {
		u.remove(t.Away[i])
	}
}

// retryBeforeDeath is called when a probe of node id has failed, both directly and through
// neighbors. It returns true if id should count as alive until one more probe has failed. Only
// nodes marked as unreachable get this retry.
//
// The retry is needed because the probe of a non-neighbor goes through only a few neighbors and
// does not wait for their replies, so a single lost packet would look like a death. Until the
// retry, hole checks query the neighbor that last reached id.
func (u *unreachableSet) retryBeforeDeath(e env.Env, id idspace.ID) bool {
	a, ok := u.nodes[id]
	if !ok || (a.nobodyReached && !e.Now().Before(a.retryAt)) {
		return false
	}
	if !a.nobodyReached {
		a.nobodyReached, a.retryAt = true, e.Now().Add(env.Jitter(e, deadRetryDelay/4))
		u.nodes[id] = a
		u.known.ignoreUntil(id, a.retryAt)
	}
	return true
}

// remove stops tracking id as unreachable, because it has responded or is dead.
func (u *unreachableSet) remove(id idspace.ID) {
	if u.has(id) {
		delete(u.nodes, id)
		u.tables.Away = deleteID(u.tables.Away, id)
	}
}

// expire forgets the unreachable nodes that no neighbor has reached for unreachableTTL.
// Without expiry, such a node would be tracked forever after its death: peers stop listing a dead
// node, so it would never be probed again.
func (u *unreachableSet) expire(e env.Env) {
	for _, id := range slices.Clone(u.tables.Away) {
		if e.Now().Sub(u.nodes[id].confirmedAt) > unreachableTTL {
			u.remove(id)
		}
	}
}

// relay returns the linked neighbor that last reached the unreachable node id, or the zero ID if
// there is none.
func (u *unreachableSet) relay(id idspace.ID) (by idspace.ID) {
	if a, ok := u.nodes[id]; ok && u.links.Linked(a.reachedBy) {
		return a.reachedBy
	}
	return by
}

// isConfirmed reports whether a neighbor that is still linked reached node id in the last probe.
func (u *unreachableSet) isConfirmed(id idspace.ID) bool {
	return !u.relay(id).IsZero() && !u.nodes[id].nobodyReached
}

// freshRelay returns a neighbor that can reach the unreachable node id, like relay. It returns
// the zero ID if that information is old enough that id is due for another probe.
func (u *unreachableSet) freshRelay(e env.Env, id idspace.ID) (by idspace.ID) {
	if e.Now().Before(u.nodes[id].retryAt) {
		return u.relay(id)
	}
	return by
}
