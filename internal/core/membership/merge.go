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

// mergeDoubt is the time in which two overlays become one. Roots change before their pointers
// have arrived, so no node may say that an object is absent (docs/protocol/membership.md §5.10).
type mergeDoubt struct {
	until  mono.Time
	budget time.Duration // how much more doubt others can cause in the present hearsaySpan
	since  mono.Time     // when that span began
}

const (
	// hearsayDoubt is for how long in each hearsaySpan others can make this node doubt. A merge
	// may take two minutes. A peer that lies gets no more than that.
	hearsayDoubt = 2 * time.Minute
	hearsaySpan  = 10 * time.Minute
)

// grant says how much of the doubt that a peer asks for is accepted.
func (d *mergeDoubt) grant(now mono.Time, claimed time.Duration) time.Duration {
	if d.since == 0 || now.Sub(d.since) > hearsaySpan {
		d.since, d.budget = now, hearsayDoubt
	}
	more := max(now.Add(claimed).Sub(max(d.until, now)), 0)
	if more > d.budget {
		return 0
	}
	d.budget -= more
	return claimed
}

// beginMerge begins the merge with an overlay that this node did not know of. It doubts, tells
// all its neighbors, and looks again for the nodes that it has lost. The strangers themselves
// pass the gate like any candidate.
func (p *partitionHealer) beginMerge(e env.Env, records []*wire.SignedRecord) {
	p.startDoubt(e, p.cfg.Doubt)
	for _, record := range records {
		if node, err := record.Node(); err == nil {
			p.m.known.clearGone(node.ID(), e.Now())
		}
	}
	p.tellOfStrangers(e, p.neighbors())
}

// startDoubt makes this node doubt for a while from now on.
func (p *partitionHealer) startDoubt(e env.Env, span time.Duration) {
	p.doubt.until = max(p.doubt.until, e.Now().Add(span))
	e.Post(&env.Strangers{Until: p.doubt.until})
	p.m.known.clearAllGone(e.Now())
	for i := range p.lost {
		p.restoreRecord(e, &p.lost[i])
		p.m.known.clearGone(p.lost[i].id, e.Now())
		p.m.consider(e, p.lost[i].id)
	}
	// Exchanges tell the neighbors of the strangers, and must not wait for their usual period.
	p.m.schedule(e, timerLeaf, p.m.cfg.LeafPeriod)
	p.m.schedule(e, timerRow, p.m.cfg.RowPeriod)
}

// merging reports whether strangers are filling the tables now.
func (p *partitionHealer) merging(now mono.Time) bool { return now < p.doubt.until }

// neighbors lists all nodes in the tables, in order of ID.
func (p *partitionHealer) neighbors() (ids []idspace.ID) {
	ids = slices.Clone(p.m.tables.Leaves.All())
	for _, n := range p.m.tables.Map.All() {
		ids = append(ids, n.ID)
	}
	slices.SortFunc(ids, idspace.Compare)
	return slices.Compact(ids)
}

// tellOfStrangers tells other nodes that strangers were met.
func (p *partitionHealer) tellOfStrangers(e env.Env, whom []idspace.ID) {
	left := p.doubt.until.Sub(e.Now())
	for _, id := range whom {
		e.Send(id, &wire.Strangers{LeftMs: uint32(left / time.Millisecond)})
	}
}

// OnStrangers handles a neighbor's message that strangers were met. This node passes it on with
// the time that is left, so that all nodes of both overlays doubt before the first pointer is in
// the wrong place. Soon it probes for itself.
func (m *Member) OnStrangers(e env.Env, from idspace.ID, s *wire.Strangers) {
	p := m.partition
	left := min(time.Duration(s.LeftMs)*time.Millisecond, p.cfg.Doubt)
	if m.tables.Phase != surrogate.Active || e.Now().Add(left).Sub(max(p.doubt.until, e.Now())) < p.cfg.Doubt/2 {
		return // this node doubts already, or the doubt is nearly over
	}
	if left = p.doubt.grant(e.Now(), left); left == 0 {
		e.Emit(&env.Dropped{Why: "strangers too often", Peer: from})
		return
	}
	p.startDoubt(e, left)
	p.tellOfStrangers(e, slices.DeleteFunc(p.neighbors(), func(id idspace.ID) bool { return id == from }))
	if e.Now().Sub(p.sent) > p.cfg.Doubt {
		p.probeIn(e, p.cfg.Doubt/5)
	}
}
