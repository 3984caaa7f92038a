package publish

import (
	"cmp"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// leaveState tracks the withdrawal of all served objects during a graceful leave.
type leaveState struct {
	keys []pointers.Key // objects still to withdraw, sorted by application
	open int            // withdrawals that not all roots have acknowledged
}

// OnWithdraw withdraws all objects because this node is leaving (JSAC §III-C.2). It posts
// env.Withdrawn when all roots have acknowledged, or after Config.Leave. It waits for all roots
// rather than a quorum, because this node will not be there to retry the others.
func (p *Publisher) OnWithdraw(e env.Env) {
	if p.leaving != nil {
		return
	}
	p.leaving = &leaveState{}
	p.evaluateRemovals(e)
	if runs := p.withdrawRuns(e, func(string) bool { return false }, env.NotJoined); len(runs) > 0 {
		pub := &publication{leave: p.leaving}
		p.leaving.open++
		p.awaitRuns(e, runs, e.Now().Add(p.cfg.Leave), func(e env.Env) { p.countWithdrawn(e, pub) })
	}
	for _, w := range p.batchWaiters() {
		p.end(e, w, env.NotJoined)
	}
	for _, o := range p.Served.Sorted() {
		if !o.Signed() {
			p.Served.Remove(o.Key()) // not republished since the restart, so no tombstone is needed
			continue
		}
		p.leaving.keys = append(p.leaving.keys, o.Key())
	}
	slices.SortStableFunc(p.leaving.keys, func(a, b pointers.Key) int { return cmp.Compare(a.App, b.App) })
	p.arm(e, timerLeaveDeadline, e.Now().Add(p.cfg.Leave))
	p.withdrawNextChunk(e)
}

// withdrawNextChunk withdraws the next chunk of objects during a graceful leave.
func (p *Publisher) withdrawNextChunk(e env.Env) {
	f := p.leaving
	if f == nil {
		return
	}
	if !p.withdrawBatch(e, f) {
		chunk := f.keys[:min(len(f.keys), p.cfg.Portion)]
		f.keys = f.keys[len(chunk):]
		f.open += len(chunk)
		for _, key := range chunk {
			p.Served.Remove(key)
			p.beginSingle(e, key, &publication{withdrawn: true, leave: f})
		}
	}
	if p.leaving != f {
		return // the leave completed synchronously
	}
	switch {
	case len(f.keys) > 0:
		p.arm(e, timerLeaveChunk, e.Now().Add(chunkInterval))
	case f.open == 0:
		p.finishLeave(e)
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
	p.beginBatch(e, pub, part, e.Now().Add(p.cfg.Leave))
	return true
}

// countWithdrawn records that the withdrawal pub has ended, because all roots acknowledged it or it
// was abandoned. The graceful leave finishes with the last of its withdrawals. countWithdrawn does
// nothing if pub is not part of a graceful leave.
func (p *Publisher) countWithdrawn(e env.Env, pub *publication) {
	f := pub.leave
	if f == nil || f != p.leaving {
		return
	}
	f.open--
	if f.open == 0 && len(f.keys) == 0 {
		p.finishLeave(e)
	}
}

// finishLeave ends a graceful leave and posts env.Withdrawn. Objects that could not be withdrawn in
// time are no longer served.
func (p *Publisher) finishLeave(e env.Env) {
	if p.leaving == nil {
		return
	}
	for _, key := range p.leaving.keys {
		p.Served.Remove(key)
	}
	p.leaving, p.left = nil, true
	p.disarm(e, timerLeaveDeadline)
	p.disarm(e, timerLeaveChunk)
	e.Post(&env.Withdrawn{})
}
