package membership

import (
	"maps"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A hub is a neighbor that reaches many members that this node cannot, such as a server between two
// offices. A member without a link to it takes those members for dead, and they take it for dead.
// So a node keeps its hub in the neighbor map, and names it to its ring neighbors, which do the
// same (docs/protocol/membership.md §5.12).

const (
	// minHubNodes is the number of unreachable nodes that a hub must reach.
	minHubNodes = 3
	// hubTrial is how long a hub that a peer has named stays without reaching that many.
	hubTrial = time.Minute
	// maxHubPause limits the pause after a trial, which doubles with each one.
	maxHubPause = time.Hour
)

// A hubState is a node's current hub.
type hubState struct {
	id     idspace.ID // zero if there is none
	proven bool       // it reaches minHubNodes for this node
	until  mono.Time  // the end of the trial
}

// hubPauses delays further trials of a hub, and of the hubs that one peer names.
type hubPauses map[idspace.ID]hubPause

type hubPause struct {
	length time.Duration
	until  mono.Time
}

// begin reports whether a trial that involves these nodes may begin, and then starts their pauses.
func (h *hubPauses) begin(now mono.Time, ids ...idspace.ID) bool {
	if slices.ContainsFunc(ids, func(id idspace.ID) bool { return now.Before((*h)[id].until) }) {
		return false
	}
	if *h == nil {
		*h = hubPauses{}
	}
	maps.DeleteFunc(*h, func(_ idspace.ID, p hubPause) bool { return now.Sub(p.until) > maxHubPause })
	for _, id := range slices.Compact(ids) {
		length := min(max(2*(*h)[id].length, hubTrial), maxHubPause)
		(*h)[id] = hubPause{length, now.Add(length)}
	}
	return true
}

// busiestRelay returns the neighbor that reaches most unreachable nodes, and their number.
func (u *unreachableSet) busiestRelay() (relay idspace.ID, most int) {
	counts := map[idspace.ID]int{}
	for _, id := range u.tables.Away {
		if by := u.relay(id); !by.IsZero() {
			if counts[by]++; counts[by] > most {
				relay, most = by, counts[by]
			}
		}
	}
	return relay, most
}

// updateHub derives the hub from the unreachable nodes.
func (q *probeQueue) updateHub(e env.Env) {
	hub := &q.neighbors.hub
	if relay, count := q.unreachable.busiestRelay(); count >= minHubNodes && q.links.MayHaveHub() {
		*hub = hubState{id: relay, proven: true}
	} else if !e.Now().Before(hub.until) {
		*hub = hubState{}
	}
}

// hubRef returns the short reference to the hub, or nil if there is no proven one.
func (q *probeQueue) hubRef(e env.Env) []byte {
	q.updateHub(e)
	if hub := q.neighbors.hub; hub.proven {
		return q.known.appendRefs(nil, hub.id)
	}
	return nil
}

// onHubNamed tries the hub of a ring neighbor, if this node has none. A node with too many links to
// depend on a hub declines. For unreachableTTL, its multicasts then count as failed each node that
// it has found dead, and whose slot is empty.
func (q *probeQueue) onHubNamed(e env.Env, from idspace.ID, packed []byte) {
	if len(packed) == 0 || !q.tables.Leaves.Has(from) {
		return
	}
	if !q.links.MayHaveHub() {
		q.hubDeclinedUntil = e.Now().Add(unreachableTTL)
		return
	}
	q.updateHub(e)
	for _, r := range wire.Refs(packed) {
		p := q.known.resolve(r)
		if p == nil {
			e.Send(from, &wire.RecordRequest{Refs: packed})
			return
		}
		if !q.neighbors.hub.id.IsZero() || p.id == q.tables.Self || p.client || q.isProbing(p.id) {
			return
		}
		if !q.hubPauses.begin(e.Now(), from, p.id) {
			return
		}
		q.neighbors.hub = hubState{id: p.id, until: e.Now().Add(hubTrial)}
		if q.tables.Has(p.id) {
			q.onHubLinked(e)
		} else {
			q.probe(e, p.id, wire.Use_USE_SOLE)
		}
	}
}

// onHubLinked asks a hub that is on trial about the nodes that were found dead.
func (q *probeQueue) onHubLinked(e env.Env) {
	for _, p := range q.known.order {
		p.recheck = p.recheck || (p.gone && !p.left)
	}
	q.recheckDead(e)
}

// maybeCutOff implements Member.MaybeCutOff.
func (q *probeQueue) maybeCutOff(now mono.Time) (ids []idspace.ID) {
	if !now.Before(q.hubDeclinedUntil) {
		return nil
	}
	for _, p := range q.known.order {
		foundDead := (p.gone || p.recheck) && !p.left // A merge clears only gone.
		if foundDead && q.tables.Map.FillsHole(p.id) {
			ids = append(ids, p.id)
		}
	}
	return ids
}

// rankRTT returns the RTT by which a neighbor is ranked in its slot. No other displaces the hub.
func (t *neighborTables) rankRTT(id idspace.ID, rtt time.Duration) time.Duration {
	if id == t.hub.id {
		return 0
	}
	return t.metric(id, rtt)
}
