package placement

import (
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// This file has the events that move stored pointers. The comment on mover (move.go) has the rules.

// OnChanged handles a routing table change. It hides the pointers of servers that were found dead,
// notifies the holders of those pointers, and moves the pointers whose next hop has changed.
// Pointers do not move if a neighbor is merely suspected.
//
// A dead server that becomes a neighbor again is marked alive immediately, because its next lease
// token may be half a minute away.
func (pl *Placer) OnChanged(e env.Env, m *env.Changed) {
	for _, dead := range m.Dead {
		pl.servers.markDead(e, dead)
		pl.mover.invalidatePlans() // A near node need not be in the tables.
	}
	for _, added := range m.Added {
		if sv := pl.store.FindServer(added); sv != nil {
			pl.servers.markAlive(e, sv, e.Now())
		}
		if h := pl.holders.find(added); h != nil && pl.tables.Client {
			pl.holders.refreshAll(e, h)
		}
	}
	pl.handOvers.abandon(e, m.Removed)
	pl.mover.sweepIfChanged(e)
	pl.flush(e)
}

// OnDown spares removals the wait for a holder that can no longer be reached. One that is merely
// unlinked, or replaced in the tables, still confirms the ends of its offers.
func (pl *Placer) OnDown(e env.Env, d *env.Down) {
	if d.Why != env.Unlinked && pl.store.NumRuns() > 0 {
		pl.runs.noteLostHolder(e, d.Peer)
		pl.flush(e)
	}
}

// OnActivated is called when this node becomes a member of the overlay. It starts a sweep that
// recomputes where every stored pointer belongs.
func (pl *Placer) OnActivated(e env.Env) {
	pl.mover.resume(e)
}

// OnHandOver sends a joining node the pointers that now belong there. If this node is leaving, it
// sends its pointers to its successors instead (JSAC §III-C). It posts env.HandedOver when all
// pointers are confirmed, or after handOverTimeout, or when the joining node has confirmed that it
// expects more.
func (pl *Placer) OnHandOver(e env.Env, m *env.HandOver) {
	pl.handOvers.begin(e, m)
	pl.flush(e)
	pl.handOvers.endFinished(e)
}

// OnHello is called when a peer has opened a link. It may have restarted, possibly as another
// release, and the join that follows need not involve this node.
func (pl *Placer) OnHello(e env.Env, from idspace.ID) {
	h := pl.holders.find(from)
	if h == nil || pl.store.NumRuns() == 0 {
		return
	}
	if generation := pl.peers.Known(from).Generation; generation != h.generation {
		h.generation = generation
		pl.mover.replan(e)
		pl.offers.repeatAll(from)
		pl.flush(e)
	}
}

// OnAudited handles the result of a placement audit (env.Audited), which checks whether the right
// nodes hold the pointer of one of this node's objects. It sends the pointer directly to the nodes
// that lack it.
func (pl *Placer) OnAudited(e env.Env, m *env.Audited) {
	p := pl.store.Lookup(pointers.Key{GUID: m.GUID, App: m.App}, pl.self)
	if p == nil || p.State != pointers.Live {
		return
	}
	for salt, r := range m.Roots {
		// Skip keys that were not audited, or for which no node responded.
		if len(r.Have)+len(r.Lack) > 0 {
			digits := pl.space.Digits()
			if m.Sample {
				digits = r.Digits
			}
			pl.onAudited(e, path{p, salt, len(m.Roots)}, digits, r)
		}
	}
	pl.flush(e)
}

// onAudited moves the pointers whose direct replicas the audit result r changes.
func (pl *Placer) onAudited(e env.Env, on path, digits int, r env.Surrounding) {
	if !pl.direct.update(e, on.key(pl.space), digits, r) {
		return
	}
	switch {
	case digits < pl.space.Digits():
		// The change affects all keys with this prefix, so recompute where every pointer belongs.
		pl.mover.sweepAll(e)
	case pl.store.Find(on.p.Key(), pl.self) == on.p: // not the temporary pointer of a run
		pl.mover.place(e, on)
	}
}

// OnVerdict handles the result (env.Verdict) of a liveness probe of a server: it hides or
// restores the server's pointers.
func (pl *Placer) OnVerdict(e env.Env, v *env.Verdict) {
	switch sv := pl.store.FindServer(v.Peer); {
	case v.Alive && sv != nil:
		pl.servers.markAlive(e, sv, e.Now())
	case !v.Alive && v.By.IsZero():
		pl.servers.markDead(e, v.Peer)
		pl.flush(e)
	}
}

// onCheck runs once per lease period. If next hops have changed, it starts a sweep to move the
// pointers. It also frees caches and expired entries.
func (pl *Placer) onCheck(e env.Env) {
	pl.mover.sweepIfChanged(e)
	pl.timers.armCheck(e)
	pl.indexes.recent = nil
	pl.states.tries = nil
	clear(pl.offers.relayed)
	pl.full.expire(e)
	if pl.direct.expire(e.Now()) {
		pl.mover.invalidatePlans()
	}
	pl.outbox.shrinkPending()
}

// onSweep processes the next chunk of the sweep and of each hand-over.
func (pl *Placer) onSweep(e env.Env) {
	sweeping := pl.mover.sweepChunk(e)
	handingOver := pl.handOvers.advance(e)
	if sweeping || handingOver {
		pl.timers.arm(e, timerSweep, e.Now().Add(chunkDelay))
	}
	pl.handOvers.endFinished(e)
}

// onExpire removes a chunk of the pointers whose lease token or record has expired.
func (pl *Placer) onExpire(e env.Env) {
	gone, off := pl.store.Expire(e.Now(), sweepChunkSize)
	for _, p := range gone {
		e.Emit(&env.Removed{GUID: p.GUID(), Server: p.Server.ID, Why: "expired"})
	}
	for _, l := range off {
		pl.mover.leavePath(e, pathOf(l))
	}
	pl.timers.armExpiry(e, chunkDelay)
}
