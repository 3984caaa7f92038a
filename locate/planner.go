package locate

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// nearSalt selects the salted key by which the near nodes are chosen (see Router.Near).
const nearSalt = 0

// The planner observes this node's surroundings, from which a lookup's plan follows (plan.go).
type planner struct {
	*resources
}

// observe returns the input of the plan for a lookup that has checked the local store.
// live is the number of its servers that count.
func (pl planner) observe(e env.Env, a *lookup, stored []offer, live int) *surroundings {
	s := &surroundings{request: &a.LocateRequest, roots: len(a.roots), trusting: pl.cfg.Trusting, stored: live}
	if needsAllRoots(s.request) || pl.view.IsChanging(e.Now()) {
		return s
	}
	s.settled = pl.doubts.ofNode(e) == absence.None && !pl.deaths.hasRecent(e.Now())
	s.hurried = a.Deadline.Sub(e.Now()) <= retryTimeout
	s.compact = pl.view.AllWithin(links.CompactRTT)
	s.wide = !s.compact && !pl.view.MostWithin(links.CompactRTT)
	s.reachesRoots = true
	truncated := len(stored) >= wire.MaxFound || (a.Goal.IsPaged() && s.stored > 0 && pl.store.Overflowed(a.key, e.Now()))
	for salt := range a.roots {
		pl.observeSalt(e, a, s, stored, salt, truncated)
		if s.trusting && s.settled && !s.wide && s.holdsCurrentList() { // No other salt matters.
			break
		}
	}
	if takesAny(s.request) && s.holder.isNear() {
		for _, id := range pl.router.Near(pl.cfg.saltedKey(a.GUID, nearSalt)) {
			if rtt, ok := pl.links.RTT(id); ok && !pl.view.Suspect(id) {
				s.near = append(s.near, neighbor{id: id, rtt: rtt})
			}
		}
	}
	return s
}

// hasCurrentList reports whether a lookup of this node would take the stored pointers, of which
// some are live, for the whole list without asking any root.
func (pl planner) hasCurrentList(e env.Env, key pointers.Key, stored []offer) bool {
	request := env.LocateRequest{GUID: key.GUID, Goal: env.GoalHedgedEvery, Deadline: e.Now().Add(giveUpTime)}
	a := &lookup{LocateRequest: request, key: key, roots: make([]rootState, pl.cfg.Roots)}
	p := pl.observe(e, a, stored, len(stored)).plan()
	return p.defers && len(p.own) > 0
}

// countLive counts the servers found that are not reported dead. A caller with Enough wants others
// than this node.
func (a *lookup) countLive(self idspace.ID) (n int) {
	for _, r := range a.found {
		if !r.reportedDead && (a.Enough == 0 || r.Server != self) {
			n++
		}
	}
	return n
}

// observeSalt adds the holders of one salt to s. truncated means that the lookup lacks some of the
// servers that a holder should have.
func (pl planner) observeSalt(e env.Env, a *lookup, s *surroundings, stored []offer, salt int, truncated bool) {
	key := pl.cfg.saltedKey(a.GUID, salt)
	holders, isRoot := pl.view.Holders(key), pl.view.IsRoot(key)
	for rank, id := range holders {
		rtt, linked := pl.links.RTT(id)
		if !linked || pl.view.Suspect(id) {
			continue
		}
		if s.holder.id.IsZero() || rtt < s.holder.rtt {
			s.holder = neighbor{id, rtt, salt}
		}
		if rank == 0 {
			a.roots[salt].linked = id
		}
		if rank == 0 && pl.view.InCompactReach(id) {
			s.closeRoots = append(s.closeRoots, salt)
		}
	}
	s.reachesRoots = s.reachesRoots && (isRoot || !a.roots[salt].linked.IsZero())
	if (!isRoot && !slices.Contains(holders, pl.cfg.Self)) || pl.doubts.ofRoot(e, a.key, key) != absence.None {
		return
	}
	s.isHolder = true
	if s.stored > 0 && !truncated && (isRoot || hasRootsCopy(stored, salt)) {
		s.held = append(s.held, salt)
		if isRoot {
			s.rootOf, s.unmediated = append(s.rootOf, salt), pl.view.IsFirstHop()
		}
	}
}

// hasRootsCopy reports whether the root of a salt treats this node as its successor. It may prefer
// one in another IP network.
func hasRootsCopy(stored []offer, salt int) bool {
	for _, p := range stored {
		for at := range p.Placements() {
			b := at.Branch()
			if !b.Out && at.Salt == salt && (b.Copy == wire.Copy_COPY_HEIR || b.Copy == wire.Copy_COPY_RUN_SPARE) {
				return true
			}
		}
	}
	return false
}

// siteOf returns the initial siteState of a lookup. In an overlay of one site, the roots are as
// near as the site node.
func (pl planner) siteOf(a *lookup) siteState {
	if pl.view.IsOneSite() {
		return siteState{}
	}
	node := pl.view.SiteNode(pl.cfg.saltedKey(a.GUID, nearSalt))
	if _, healthy := pl.links.Heard(node); !healthy || node == pl.cfg.Self || a.Within > 0 {
		return siteState{view: pl.view}
	}
	return siteState{view: pl.view, node: node, awaited: true}
}

// isRedundant reports whether a query to the near node of key would repeat the one toward the root,
// because that node is its first hop. With distant or suspected neighbors the repetition is useful:
// a near node replies even while it may not reply as root.
func (pl planner) isRedundant(near, key idspace.ID) bool {
	return pl.view.IsOneSite() && pl.view.Next(key).To == near
}
