package publish

import (
	"cmp"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// OnWithdraw withdraws all objects because this node is leaving (JSAC §III-C.2). It posts
// env.Withdrawn when all roots have acknowledged, or after leaveTimeout. It waits for all roots
// rather than a quorum, because this node will not be there to retry the others.
func (p *Publisher) OnWithdraw(e env.Env) {
	if p.departure.isLeaving() {
		return
	}
	p.departure.leaving = &leaveState{}
	p.removals.evaluate(e)
	if runs := p.runs.withdraw(e, func(string) bool { return false }, env.NotJoined); len(runs) > 0 {
		pub := &publication{leave: p.departure.leaving}
		p.departure.leaving.open++
		p.runWaits.add(e, runs, e.Now().Add(leaveTimeout), func(e env.Env) { p.departure.countWithdrawn(e, pub) })
	}
	for _, w := range p.publications.batchWaiters() {
		p.publications.end(e, w, env.NotJoined)
	}
	for _, o := range p.Served.Sorted() {
		if !o.Signed() {
			p.Served.Remove(o.Key()) // not republished since the restart, so no tombstone is needed
			continue
		}
		p.departure.leaving.keys = append(p.departure.leaving.keys, o.Key())
	}
	slices.SortStableFunc(p.departure.leaving.keys, func(a, b pointers.Key) int { return cmp.Compare(a.App, b.App) })
	p.timers.arm(e, timerLeaveDeadline, e.Now().Add(leaveTimeout))
	p.withdrawNextChunk(e)
}

// withdrawNextChunk withdraws the next chunk of objects during a graceful leave.
func (p *Publisher) withdrawNextChunk(e env.Env) {
	f := p.departure.leaving
	if f == nil {
		return
	}
	if !p.withdrawBatch(e, f) {
		chunk := f.keys[:min(len(f.keys), portionSize)]
		f.keys = f.keys[len(chunk):]
		f.open += len(chunk)
		for _, key := range chunk {
			p.Served.Remove(key)
			p.publications.beginSingle(e, key, &publication{withdrawn: true, leave: f})
		}
	}
	if p.departure.leaving != f {
		return // the leave completed synchronously
	}
	switch {
	case len(f.keys) > 0:
		p.timers.arm(e, timerLeaveChunk, e.Now().Add(chunkInterval))
	case f.open == 0:
		p.departure.finish(e)
	}
}

// withdrawBatch withdraws the next objects as one batch if at least minBatch of them belong to the
// same application, and reports whether it did.
func (p *Publisher) withdrawBatch(e env.Env, f *leaveState) bool {
	var guids []idspace.ID
	for _, key := range f.keys[:min(len(f.keys), maxRebuildSize)] {
		if key.App != f.keys[0].App {
			break
		}
		guids = append(guids, key.GUID)
	}
	if len(guids) < minBatch {
		return false
	}
	part, err := batch.Build(p.cfg.Space, guids, p.cfg.Roots)
	if err != nil {
		return false // two objects have the same key; withdraw them individually
	}
	pub := &publication{app: f.keys[0].App, objects: guids, withdrawn: true, leave: f}
	f.keys = f.keys[len(guids):]
	f.open++
	for _, guid := range guids {
		p.Served.Remove(pub.key(guid))
	}
	p.publications.beginBatch(e, pub, part, e.Now().Add(leaveTimeout))
	return true
}
