package membership

import (
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// What others say of a node loses its worth with time. Where neighbors live for two minutes,
// nearly every node that was named half a minute ago and not since is dead by now, and finding
// that out costs five more packets than an answer. A node that lives is named again by the next
// exchange.

// hearsayShare: a node is worth a probe for a quarter of a neighbor's lifetime after it was
// named.
const hearsayShare = 4

// noteNamed notes that a node lives, by its own word or another's.
func (m *Member) noteNamed(e env.Env, id idspace.ID) {
	if p := m.known.find(id); p != nil {
		p.lastNamed = e.Now()
	}
}

// faded reports whether a node was named so long ago that it is probably dead.
func (m *Member) faded(e env.Env, p *knownNode) bool {
	life := m.links.Lifetime()
	return life > 0 && life < longLifetime && e.Now().Sub(p.lastNamed) > life/hearsayShare
}

// goneUnnamed reports whether a node has left or was found dead, and was not named since its name
// counts again. Without this each node would go on dialing every former member of the overlay.
func (m *Member) goneUnnamed(p *knownNode) bool {
	return p.gone && p.lastNamed < p.ignoredUntil && !m.partition.lost.lostLately(p.id)
}

// notWorthProbing reports whether a known node should not be probed now: it has turned this one
// away, has gone, or has probably gone and its absence makes this node no wrong root.
func (m *Member) notWorthProbing(e env.Env, p *knownNode, use wire.Use) bool {
	return p.ignored(e.Now(), use) || m.goneUnnamed(p) || m.faded(e, p) && (use != wire.Use_USE_SOLE || !m.wouldBeWrongRoot(p.id))
}
