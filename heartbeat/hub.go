package heartbeat

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A hub is a neighbor that reaches members that this node cannot, such as a server between two
// offices. A node that has one knows that links are not transitive, and asks all its neighbors
// before it declares another dead.

const (
	// Two neighbors that fall silent within hubSuspicion may be behind the same firewall.
	hubSuspicion = time.Minute
	// The pause between the searches for a hub grows while they find none, as under churn.
	minSearchPause, maxSearchPause = 250 * time.Millisecond, 10 * time.Minute
	// maxLeft is the number of departed neighbors of which a hub can tell.
	maxLeft = 32
)

func (m *Monitor) hasHub() bool {
	_, responds := m.links.Heard(m.hub)
	return responds && m.links.MayHaveHub()
}

// startHubSearch reports whether to ask all neighbors about the unresponsive peer id, and records
// that.
func (m *Monitor) startHubSearch(e env.Env, id idspace.ID) bool {
	if !m.links.MayHaveHub() || e.Now() < m.nextHubSearch {
		return false
	}
	isOtherSuspect := func(l *links.Link) bool { return l.Suspect && l.ID != id }
	if !m.links.HasDeathSince(e.Now().Add(-hubSuspicion)) && !slices.ContainsFunc(m.links.All(), isOtherSuspect) {
		return false
	}
	// One search can fail, because the hub has no link to that peer. So they come in pairs.
	m.searchedOnce = !m.searchedOnce
	if m.searchedOnce {
		return true
	}
	if e.Now().Sub(m.nextHubSearch) > maxSearchPause {
		m.searchPause = 0
	}
	m.searchPause = min(max(4*m.searchPause, minSearchPause), maxSearchPause)
	m.nextHubSearch = e.Now().Add(m.searchPause)
	return true
}

// noteLeft records that a neighbor has left, for the members that it could not tell.
func (m *Monitor) noteLeft(id idspace.ID) {
	if m.links.Linked(id) && !m.links.IsClient(id) {
		m.left = append(slices.Delete(m.left, 0, max(len(m.left)+1-maxLeft, 0)), id)
	}
}
