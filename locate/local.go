package locate

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/core/vicinity"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/routing"
)

// All servers of a site store their pointers to an object at one node of that site, the site node.
// A lookup reports no server elsewhere before that node has replied, and reports a local server
// without waiting for the roots (docs/adr/0061-sites.md).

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

// siteOf returns the initial siteState of a lookup. In an overlay of one site, the roots are as
// near as the site node.
func (l *Locator) siteOf(a *lookup) siteState {
	if l.View.IsOneSite() {
		return siteState{}
	}
	node := l.View.SiteNode(l.saltedKey(a.GUID, nearSalt))
	if _, healthy := l.Links.Heard(node); !healthy || node == l.cfg.Self {
		return siteState{view: l.View}
	}
	return siteState{view: l.View, node: node, awaited: true}
}

// onSiteDone continues a lookup after the site node has replied, or timerSite has expired. The
// caller must then evaluate it.
func (l *Locator) onSiteDone(e env.Env, a *lookup) {
	a.site.awaited = false
	l.stopTimer(e, timerSite, a.Call)
	if a.phase == racing && len(a.found) == 0 && a.congested() {
		l.end(e, a, env.Busy)
		return
	}
	l.onReplicas(e, a)
}

// awaitsSite reports whether the site node may yet name a server that is nearer than those found.
func (l *Locator) awaitsSite(a *lookup) bool {
	return a.site.awaited && !slices.ContainsFunc(a.found, func(r *replica) bool {
		return !r.reportedDead && (r.Server == l.cfg.Self || a.site.view.InSite(r.Server))
	})
}

// noteResponder records that the last node of path has named a server.
func (s *siteState) noteResponder(path []idspace.ID) {
	if s.view != nil && len(path) > 0 && !s.view.InSite(path[len(path)-1]) {
		s.heardOutside = true
	}
}

// earliestChoice returns when a lookup with First set may end. Nodes of the site reply first, but
// know only the distant servers whose paths happen to cross it. Further messages will follow this
// one, so its lookup waits for a reply from outside, for as long as a clearly nearer server would
// take to respond.
func (l *Locator) earliestChoice(a *lookup) mono.Time {
	if !a.ForMessage || (a.deferring && !a.awaitsHolder) || a.site.node.IsZero() || a.site.heardOutside {
		return a.started
	}
	rtt := slices.MinFunc(a.found, byRTT).RTT
	if rtt <= routing.Circles[0] {
		return a.started
	}
	return a.started.Add(min(rtt*2/3, l.cfg.Gather, a.Deadline.Sub(a.started)/4))
}

// streamLocal delivers the live servers that no other can meaningfully beat, if the caller has set
// Early. It probes those that appear to be that near, but are not known to be alive.
func (l *Locator) streamLocal(e env.Env, a *lookup) {
	comparing := a.phase == gathering || a.phase == measuring
	if !a.Early || a.site.view == nil || a.site.awaited || !comparing {
		return
	}
	a.dropWithdrawn()
	for _, r := range a.found {
		l.fillKnownRTT(e, r)
	}
	slices.SortFunc(a.found, byRTT)
	localRTT := a.site.view.LocalRTT()
	bestMatch, _ := a.zone().match(a.Zone)
	var local []env.Replica
	for _, r := range a.found {
		if r.streamed || r.dead || r.reportedDead || r.match < bestMatch {
			continue
		}
		isLocal := r.RTT <= localRTT || a.site.view.InSite(r.Server)
		if !isLocal {
			continue
		}
		if r.Measured {
			r.streamed = true
			local = append(local, r.Replica)
		} else if a.phase == gathering && r.needsProbe() && !l.isKnownUnreachable(r) && len(a.probed) < l.cfg.Measure {
			l.probe(e, a, r)
		}
	}
	if len(local) > 0 {
		e.Deliver(&env.Found{Call: a.Call, Replicas: local})
	}
}

// NeedsNoRoot reports whether r is a query to a near node, whose reply is no evidence of absence.
func (l *Locator) NeedsNoRoot(r *wire.Routed) bool {
	m, err := wire.Unpack(r.Body, new(wire.Locate))
	return err == nil && m.Here && m.Nearest == 0 && !m.Fresh
}
