package locate

import (
	"encoding/binary"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

const (
	// maxSeeds is the maximum number of nodes that a search for ring neighbors queries initially.
	maxSeeds = 8
	// maxDetours is the maximum number of detours in one search. A detour is a query to a more distant
	// node, made when the closest nodes seem to be malicious.
	maxDetours = 32
	// maxParallelDetours is the maximum number of detour queries in flight.
	maxParallelDetours = 4
)

// neighborSearch is an iterative lookup of this node's own ID, by which a new member finds its true
// ring neighbors. The nodes that it discovers reach package membership through Directory.Learn.
//
// If a malicious node has admitted the new member, all of the member's initial neighbors may be
// malicious. Querying only the closest known nodes would then never reach an honest one. So the
// search also queries a given set of starting nodes (seeds), and makes detours: queries to nodes
// that are farther away.
type neighborSearch struct {
	owner  *iterations
	lookup *iterativeLookup
	key    *keyLookup // the only key of lookup

	seeds     []idspace.ID // the nodes queried initially
	referrers []idspace.ID // responders that listed other nodes, in order of response
	detours   []idspace.ID // more distant nodes that were queried; see sendDetours
}

// startNeighborSearch starts a search for this node's ring neighbors. It begins by querying the
// nodes in m.By, or a random maxSeeds of them if there are more.
func (its *iterations) startNeighborSearch(e env.Env, m *env.Settle) {
	if its.cfg.Trusting {
		return
	}
	seeds := slices.Clone(m.By)
	if len(seeds) > maxSeeds {
		e.Rand().Shuffle(len(seeds), func(a, b int) { seeds[a], seeds[b] = seeds[b], seeds[a] })
		seeds = seeds[:maxSeeds]
	}
	s := &neighborSearch{owner: its, seeds: seeds}
	request := its.startTask(e, s.finish)
	request.GUID = its.cfg.Self

	s.lookup = its.start(iterativeConfig{
		request: request,
		// A new member that knows only malicious nodes cannot estimate how close its neighbors
		// should be, so it requires more responses than other lookups do.
		closest:    wire.MaxNearest,
		onResponse: s.onResponse, onProgress: s.advance, keepOpen: s.awaitsResponses,
	})
	s.key = s.lookup.addKey(e, its.cfg.Self, 0)
	for _, id := range seeds {
		s.lookup.query(e, s.key, id, its.cfg.Self)
	}
	s.advance(e)
}

// onResponse passes the nodes returned by c to the Directory.
func (s *neighborSearch) onResponse(e env.Env, c *contact, _ *wire.Routed, m *wire.LocateReply) []idspace.ID {
	referrals := s.owner.directory.Learn(e, m.Nearest)
	if len(referrals) > 0 && !slices.Contains(s.referrers, c.id) {
		s.referrers = append(s.referrers, c.id)
	}
	return referrals
}

// advance sends the next queries, and finishes the search when its key is done.
func (s *neighborSearch) advance(e env.Env) {
	s.sendDetours(e)
	s.lookup.advance(e)
	if s.lookup.running() && s.key.done {
		s.finish(e)
	}
}

func (s *neighborSearch) finish(e env.Env) {
	s.owner.endTask(e, s.lookup.request.Call)
	s.lookup.close(e)
}

// awaitsResponses reports whether the search must still wait for one of its initial nodes (seeds),
// or for a query to a more distant node (a detour). Seeds are awaited until the deadline, because
// even a late response may reveal honest nodes.
func (s *neighborSearch) awaitsResponses() bool {
	return s.detoursInFlight() > 0 ||
		slices.ContainsFunc(s.seeds, func(id idspace.ID) bool { return !s.key.contacts[id].responded })
}

// sendDetours queries more distant nodes for as long as the closest ones seem to be malicious. It
// first queries nodes that were listed in earlier responses. When none is left, it asks random
// earlier responders for the nodes near random keys.
func (s *neighborSearch) sendDetours(e env.Env) {
	for s.lookup.running() && len(s.referrers) > 0 && len(s.detours) < maxDetours &&
		s.detoursInFlight() < maxParallelDetours && s.closestAreSuspicious() {
		target := s.key.key
		id, ok := s.nextReferral()
		if !ok {
			id = s.referrers[e.Rand().IntN(len(s.referrers))]
			if !s.key.contacts[id].responded {
				return // this node has not answered its previous query yet
			}
			binary.BigEndian.PutUint64(target[:], e.Rand().Uint64())
		}
		s.detours = append(s.detours, id)
		s.lookup.query(e, s.key, id, target)
	}
}

// closestAreSuspicious reports whether a clear majority of the closest nodes queried so far have
// timed out or returned no nodes.
func (s *neighborSearch) closestAreSuspicious() bool {
	helpful, unhelpful := 0, 0
	for _, id := range firstN(s.key.candidates, wire.MaxNearest) {
		c := s.key.contacts[id]
		if c == nil || id == s.owner.cfg.Self {
			continue
		}
		if c.responded && c.listsNodes {
			helpful++
		} else if c.responded || s.lookup.unresponsive[id] {
			unhelpful++
		}
	}
	return unhelpful > helpful+1
}

// nextReferral returns a node that some responder has listed and that was not queried yet. It takes
// the responders in turn: first the closest node from each one's list, then the second closest, and
// so on.
func (s *neighborSearch) nextReferral() (idspace.ID, bool) {
	for rank := range wire.MaxNearest {
		for _, referrer := range s.referrers {
			referrals := s.key.contacts[referrer].referrals
			if rank < len(referrals) && s.key.contacts[referrals[rank]] == nil {
				return referrals[rank], true
			}
		}
	}
	return idspace.ID{}, false
}

// detoursInFlight counts the queries of sendDetours that have neither been answered nor timed out.
func (s *neighborSearch) detoursInFlight() (n int) {
	for _, id := range s.detours {
		if !s.key.contacts[id].responded && !s.lookup.unresponsive[id] {
			n++
		}
	}
	return n
}
