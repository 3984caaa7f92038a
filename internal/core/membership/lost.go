package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// lostNode is a neighbor that was found dead without having said goodbye. Perhaps only the
// network between the two died, so this node looks for it again and again.
type lostNode struct {
	id     idspace.ID
	record *wire.SignedRecord // the directory may have forgotten it
	at     mono.Time          // when it was found dead
	tries  int                // how often it has been looked for since
	due    mono.Time          // when to look for it again
}

// lostList holds the neighbors lost lately, oldest first.
type lostList []lostNode

// add remembers a neighbor that was found dead.
func (l *lostList) add(n lostNode, most int) {
	l.drop(n.id)
	if len(*l) >= most {
		*l = slices.Delete(*l, 0, 1)
	}
	*l = append(*l, n)
}

// drop forgets a neighbor that is back.
func (l *lostList) drop(id idspace.ID) {
	*l = slices.DeleteFunc(*l, func(n lostNode) bool { return n.id == id })
}

// expire forgets those that were lost too long ago.
func (l *lostList) expire(now mono.Time, after time.Duration) {
	*l = slices.DeleteFunc(*l, func(n lostNode) bool { return now.Sub(n.at) > after })
}

// countSince counts the neighbors lost within the last d.
func (l *lostList) countSince(now mono.Time, d time.Duration) (count int) {
	for i := range *l {
		if now.Sub((*l)[i].at) <= d {
			count++
		}
	}
	return count
}

// maxRetriedLost is how many of the neighbors lost last are probed again once their names count
// again. In an overlay of a few nodes there may be nobody else who could name them.
const maxRetriedLost = 4

// lostLately reports whether a node is among the neighbors lost last.
func (l lostList) lostLately(id idspace.ID) bool {
	return slices.ContainsFunc(l[max(0, len(l)-maxRetriedLost):], func(n lostNode) bool { return n.id == id })
}

// next picks the node that was looked for least often; among several, the one lost last.
func (l *lostList) next() *lostNode {
	var best *lostNode
	for i := range *l {
		if n := &(*l)[i]; best == nil || n.tries <= best.tries {
			best = n
		}
	}
	return best
}

// markGone notes that a node was found dead or has said goodbye. Until the given time its name is
// ignored. Later it is a candidate only if it is named again (goneUnnamed). A sign of life from
// the node itself ends this at once: an answered probe, a newer record, or a link that it opens.
func (b *directory) markGone(id idspace.ID, until mono.Time) {
	if p := b.find(id); p != nil {
		p.gone, p.ignoredUntil, p.ignoredUse = true, max(p.ignoredUntil, until), anyUse
	}
}

// clearGone takes a node for alive again, as if it had just been named.
func (b *directory) clearGone(id idspace.ID, now mono.Time) {
	if p := b.find(id); p != nil && p.gone {
		p.gone, p.ignoredUntil, p.lastNamed = false, 0, now
	}
}

// OnMet takes a verdict that another machine has asked for, or that came after this one had given
// up. A node that was found dead or out of reach, and answers, is a candidate again.
func (m *Member) OnMet(e env.Env, v *env.Verdict) {
	p := m.known.find(v.Peer)
	if _, away := m.unreachable[v.Peer]; v.Alive && p != nil && (p.gone || away) {
		m.known.ignoreUntil(v.Peer, 0)
		m.consider(e, v.Peer)
	}
}

// clearAllGone takes all nodes for alive again: those that were found dead may have been cut off.
func (b *directory) clearAllGone(now mono.Time) {
	for _, p := range b.order {
		b.clearGone(p.id, now)
	}
}

// onDown notes that a neighbor is gone. One that was found dead is looked for, and others' word
// that it lives is ignored for a while. If no neighbor is left, this node no longer knows who is
// root.
func (p *partitionHealer) onDown(e env.Env, d *env.Down) {
	switch d.Why {
	case env.Left:
		p.lost.drop(d.Peer)
		p.m.known.markGone(d.Peer, e.Now().Add(p.m.cfg.Forgotten))
		return
	case env.Unlinked:
		return
	}
	page := p.m.known.find(d.Peer)
	if page != nil && page.client {
		return // a client dials its routers itself
	}
	if page != nil {
		p.lost.add(lostNode{id: d.Peer, record: page.record, at: e.Now()}, p.cfg.Lost)
		if p.postponed && p.m.tables.Phase == surrogate.Active {
			p.schedule(e) // at most once before the next probe: nodes that come and go must not postpone it
		}
	}
	if p.m.tables.Phase == surrogate.Client && p.hasNoNeighbors() {
		p.eagerUntil = e.Now().Add(p.cfg.EagerFor)
	}
	if d.Why == env.CutOff {
		return // it lives
	}
	p.m.known.markGone(d.Peer, e.Now().Add(p.cfg.Buried))
	if p.m.tables.Phase == surrogate.Active && p.hasNoNeighbors() && p.lost.countSince(e.Now(), p.cfg.Alone) >= fewMembers {
		p.becomeLonely(e)
	}
}

// fewMembers is the size up to which an overlay can shrink to one node without that node doubting
// itself: of three nodes two may well crash. A node that has lost that many neighbors has known a
// larger overlay.
const fewMembers = 3

func (p *partitionHealer) hasNoNeighbors() bool {
	return len(p.m.tables.Leaves.All()) == 0 && len(p.m.tables.Map.All()) == 0
}

// becomeLonely stops this node from answering as root: it is more likely that it was cut off than
// that all others have died. It looks for them at once (docs/protocol/membership.md §5.10).
func (p *partitionHealer) becomeLonely(e env.Env) {
	p.lonely = true
	p.m.router.Doubt()
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerAlone}, p.cfg.Alone)
	p.probeIn(e, p.cfg.Eager/2)
}

// endLoneliness lets this node answer as root again: it has a neighbor, or nobody was found in
// time.
func (p *partitionHealer) endLoneliness(e env.Env) {
	if p.lonely {
		p.lonely = false
		p.m.trustSelf()
		e.StopTimer(env.TimerKey{Machine: env.Membership, What: timerAlone})
	}
}

// admitted notes that a table has taken a node. During a merge it may be a stranger, through
// which this node finds its place in the other overlay.
func (p *partitionHealer) admitted(e env.Env, id idspace.ID) {
	p.lost.drop(id)
	p.endLoneliness(e)
	if now := e.Now(); p.merging(now) && now.Sub(p.strangersMet) > p.cfg.Doubt && now.Sub(p.sent) > p.cfg.Doubt/10 {
		p.askWithoutSelf(e, id) // that node knows this one already
	}
}
