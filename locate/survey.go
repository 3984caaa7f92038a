package locate

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/absence"
	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// nearSalt selects the salted key by which the near nodes are chosen (see Router.Near).
const nearSalt = 0

// survey returns the input of the plan for a lookup that has checked the local store.
func (l *Locator) survey(e env.Env, a *lookup) *surroundings {
	s := &surroundings{request: &a.LocateRequest, roots: len(a.roots), trusting: l.cfg.Trusting, stored: l.countLive(a)}
	if needsAllRoots(s.request) || l.View.IsChanging(e.Now()) {
		return s
	}
	s.settled = l.nodeDoubt(e) == absence.None && !l.hasRecentDeath(e.Now())
	s.hurried = a.Deadline.Sub(e.Now()) <= l.cfg.Retry
	s.compact = l.View.AllWithin(links.CompactRTT)
	s.wide = !s.compact && !l.View.MostWithin(links.CompactRTT)
	s.reachesRoots = true
	truncated := len(a.found) >= wire.MaxFound || (a.Paged && s.stored > 0 && l.Store.Overflowed(a.key, e.Now()))
	for salt := range a.roots {
		l.surveySalt(e, a, s, salt, truncated)
		if s.trusting && s.settled && !s.wide && s.holdsCurrentList() { // No other salt matters.
			break
		}
	}
	if takesAny(s.request) && s.holder.isNear() {
		for _, id := range l.Router.Near(l.saltedKey(a.GUID, nearSalt)) {
			if rtt, ok := l.View.UnloadedRTT(id); ok {
				s.near = append(s.near, neighbor{id: id, rtt: rtt})
			}
		}
	}
	return s
}

// countLive counts the servers found that are not reported dead. A caller with Enough wants others
// than this node.
func (l *Locator) countLive(a *lookup) (n int) {
	for _, r := range a.found {
		if !r.reportedDead && (a.Enough == 0 || r.Server != l.cfg.Self) {
			n++
		}
	}
	return n
}

// surveySalt adds the holders of one salt to s. truncated means that the lookup lacks some of the
// servers that a holder should have.
func (l *Locator) surveySalt(e env.Env, a *lookup, s *surroundings, salt int, truncated bool) {
	key := l.saltedKey(a.GUID, salt)
	holders, isRoot := l.View.Holders(key), l.View.IsRoot(key)
	for rank, id := range holders {
		rtt, linked := l.View.UnloadedRTT(id)
		if !linked {
			continue
		}
		if s.holder.id.IsZero() || rtt < s.holder.rtt {
			s.holder = neighbor{id, rtt, salt}
		}
		if rank == 0 {
			a.roots[salt].linked = id
		}
		if rank == 0 && l.View.InCompactReach(id) {
			s.closeRoots = append(s.closeRoots, salt)
		}
	}
	s.reachesRoots = s.reachesRoots && (isRoot || !a.roots[salt].linked.IsZero())
	if (!isRoot && !slices.Contains(holders, l.cfg.Self)) || l.rootDoubt(e, a.key, key) != absence.None {
		return
	}
	s.isHolder = true
	if s.stored > 0 && !truncated && (isRoot || l.hasRootsCopy(e, a.key, salt)) {
		s.held = append(s.held, salt)
		if isRoot {
			s.rootOf, s.unmediated = append(s.rootOf, salt), l.View.IsFirstHop()
		}
	}
}

// hasRootsCopy reports whether the root of a salt treats this node as its successor. It may prefer
// one in another IP network.
func (l *Locator) hasRootsCopy(e env.Env, key pointers.Key, salt int) bool {
	for _, p := range l.Store.Live(key, e.Now(), wire.MaxFound) {
		for at := range p.Placements() {
			b := at.Branch()
			if !b.Out && at.Salt == salt && (b.Copy == wire.Copy_COPY_HEIR || b.Copy == wire.Copy_COPY_RUN_SPARE) {
				return true
			}
		}
	}
	return false
}
