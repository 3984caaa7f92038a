package locate

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/locate/vicinity"
	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/routing"
)

// All servers of a site store their pointers to an object at one node of that site, the site node.
// A lookup reports no server elsewhere before that node has replied, and reports a local server
// without waiting for the roots (docs/design/pointers.md#near-nodes).

// siteTimeout is how long a lookup waits for the site node.
const siteTimeout = 4 * links.SiteRTT

// siteState is a lookup's state for the requester's site.
type siteState struct {
	view    *vicinity.View // nil if the site does not matter to the lookup
	node    idspace.ID     // the site node; zero unless the lookup asks it
	awaited bool           // it has neither replied nor timed out
	// heardOutside is set once a node outside the site has named a server.
	heardOutside bool
}

// onSiteDone continues a lookup after the site node has replied, or timerSite has expired. The
// caller must then evaluate it.
func (ls *lookups) onSiteDone(e env.Env, a *lookup) {
	a.site.awaited = false
	stopTimer(e, timerSite, a.Call)
	if a.phase == racing && len(a.found) == 0 && a.congested() {
		ls.end(e, a, env.Busy)
		return
	}
	ls.onReplicas(e, a)
}

// awaitsSite reports whether the site node may yet name a server that is nearer than those found.
func (a *lookup) awaitsSite(self idspace.ID) bool {
	return a.site.awaited && !slices.ContainsFunc(a.found, func(r *replica) bool {
		return !r.reportedDead && (r.Server == self || a.site.view.InSite(r.Server))
	})
}

// noteResponder records that the last node of path has named a server.
func (s *siteState) noteResponder(path []idspace.ID) {
	if s.view != nil && len(path) > 0 && !s.view.InSite(path[len(path)-1]) {
		s.heardOutside = true
	}
}

// earliestChoice returns when a lookup for GoalFirst may end. Nodes of the site reply first, but
// know only the distant servers whose paths happen to cross it. Further messages will follow this
// one, so its lookup waits for a reply from outside, for as long as a clearly nearer server would
// take to respond.
func (a *lookup) earliestChoice() mono.Time {
	if !a.ForMessage || (a.deferring && !a.awaitsHolder) || a.site.node.IsZero() || a.site.heardOutside {
		return a.started
	}
	rtt := slices.MinFunc(a.found, byRTT).RTT
	if rtt <= routing.Circles[0] {
		return a.started
	}
	return a.started.Add(min(rtt*2/3, gatherTime, a.Deadline.Sub(a.started)/4))
}
