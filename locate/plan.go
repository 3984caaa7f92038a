package locate

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// This file decides whom a lookup asks, and when (docs/design/pointers.md#lookups). Its
// functions have no effects; planner.go collects their input, and ask.go carries out the plan.
//
// The paper's lookup is a race of the routes to all roots. That hides slow paths and malicious
// nodes, but usually fetches the same list several times. So a lookup first asks those that are
// likely to suffice:
//   - A holder is a root or one of its two successors. It stores the object's whole list.
//   - A near node stores the pointers of the servers near it, in each of three RTT tiers. The site
//     node is the one in the requester's site (docs/design/pointers.md#near-nodes).
//
// If members are trusted, the first holder on the way to a root may answer for it, on the
// conditions under which its own lookups believe its list.
//
// The race follows if they are empty or late. So no lookup ends as "absent" or "unknown" on the
// word of one node.

// maxHolderRTT is the RTT beyond which the race usually meets a pointer before a holder replies.
const maxHolderRTT = 40 * time.Millisecond

// A neighbor is a node that a lookup can ask without a dial.
type neighbor struct {
	id   idspace.ID
	rtt  time.Duration // without load
	salt int           // of a holder
}

func (n neighbor) isNear() bool { return !n.id.IsZero() && n.rtt <= maxHolderRTT }

// surroundings is everything that a plan depends on.
type surroundings struct {
	request  *env.LocateRequest
	roots    int
	trusting bool
	settled  bool // no death, merge or doubt suggests that a holder lacks some servers
	hurried  bool // the deadline leaves no time for a second try
	compact  bool // all neighbors are so near that any route is short
	wide     bool // many neighbors are far, so a publish reaches the roots at different times

	stored     int   // live servers in the local store, other than this node unless any will do
	held       []int // the salts whose whole list the local store has
	isHolder   bool  // of any salt, even if the list is empty
	rootOf     []int // those of held for which this node is the root
	closeRoots []int // the salts whose roots are neighbors within links.CompactRTT
	// unmediated means that this node is a root, and no other is on the members' routes to it.
	unmediated   bool
	reachesRoots bool // each root is this node or a neighbor

	holder neighbor // the nearest linked one; zero if there is none
	near   []neighbor
}

// A plan is what a lookup does first. It also asks the site node, unless onlyRoots is set.
type plan struct {
	own []int // the salts for which the local store replies
	// onlyRoots means that the roots are as near as any node, and are asked directly.
	onlyRoots bool
	defers    bool // the race waits for the following

	holder neighbor   // asked for its own pointers, unless it is zero
	near   []neighbor // asked at the same time

	asksRoot bool       // one root is asked
	salt     int        // of that root
	through  idspace.ID // a linked successor, which may reply for that root; or zero
}

// takesAny reports whether the caller stops at the first few servers that it gets.
func takesAny(r *env.LocateRequest) bool { return r.Goal == env.GoalFirst || r.Enough > 0 }

// needsAllRoots reports whether only the race can satisfy a request. That includes a list for a
// zone or with excluded servers.
func needsAllRoots(r *env.LocateRequest) bool {
	if r.Fresh || r.Explain {
		return true
	}
	return !takesAny(r) && ((r.Goal.IsList() && !r.Goal.IsHedged()) || r.Zone != "" || len(r.Without) > 0)
}

// plan returns the first step of the lookup. The zero plan is the race. While the leaf set is
// changing, the surroundings are unsettled and have no holder, so the race does not wait for one.
func (s *surroundings) plan() plan {
	switch {
	case needsAllRoots(s.request):
		return plan{}
	case takesAny(s.request):
		return s.planForAny()
	}
	p := s.planForList()
	p.onlyRoots = s.compact && s.settled && (p.defers || s.reachesRoots)
	return p
}

// planForAny believes one holder even if it may be malicious, as the race believes its first reply.
func (s *surroundings) planForAny() plan {
	switch {
	case s.stored >= max(s.request.Enough, 1):
		return plan{defers: true}
	case s.isHolder || s.hurried || s.request.Zone != "":
		return plan{}
	case s.holder.isNear():
		nearer := slices.DeleteFunc(slices.Clone(s.near), func(n neighbor) bool { return max(n.rtt, links.SiteRTT) >= s.holder.rtt })
		return plan{defers: true, holder: s.holder, near: nearer}
	case s.trusting && s.settled && s.compact && !s.request.Goal.IsList():
		return s.anyRoot()
	}
	return plan{}
}

// planForList needs the word of each root unless all members are trusted, because a malicious one
// may list only its accomplices. A successor has that word already, in its copies. One root
// suffices only if it is so near to the servers that it has the latest publish.
func (s *surroundings) planForList() plan {
	switch {
	case !s.settled || s.hurried || s.roots == 1:
		return plan{}
	case !s.trusting && s.unmediated:
		return plan{own: s.held, defers: true}
	case !s.trusting: // The copies may be a second old, so two roots are asked in any case.
		return plan{own: firstN(s.held, s.roots-2)}
	case s.wide:
		return plan{}
	case s.holdsCurrentList():
		return plan{own: s.held, defers: true}
	case s.isHolder && s.stored == 0:
		return plan{}
	case len(s.closeRoots) > 0:
		return plan{defers: true, asksRoot: true, salt: s.closeRoots[uint64(s.request.Call)%uint64(len(s.closeRoots))]}
	case s.compact && !s.holder.id.IsZero():
		return plan{defers: true, asksRoot: true, salt: s.holder.salt, through: s.holder.id}
	case s.compact:
		return s.anyRoot()
	}
	return plan{}
}

// holdsCurrentList reports whether this node is a root, or the successor of a close one. The copies
// of a farther root may be on their way. Load on other links does not change the result.
func (s *surroundings) holdsCurrentList() bool {
	isClose := func(salt int) bool { return s.compact || slices.Contains(s.closeRoots, salt) }
	return len(s.rootOf) > 0 || slices.ContainsFunc(s.held, isClose)
}

// anyRoot lets the call number select a root, which spreads the load of a popular object.
func (s *surroundings) anyRoot() plan {
	return plan{defers: true, asksRoot: true, salt: int(uint64(s.request.Call) % uint64(s.roots))}
}
