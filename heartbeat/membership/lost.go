package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// lostNode is a former neighbor that disappeared without a graceful leave. The cause may have been
// a network partition, so package dial searches for the node.
type lostNode struct {
	id     idspace.ID
	record *wire.SignedRecord // kept here because the directory may evict it
	at     mono.Time          // when the node was found dead
}

// lostList holds the recently lost neighbors, oldest first.
type lostList []lostNode

// add appends n, evicting the oldest entry if the list already has limit entries.
func (l *lostList) add(n lostNode, limit int) {
	l.drop(n.id)
	if len(*l) >= limit {
		*l = slices.Delete(*l, 0, 1)
	}
	*l = append(*l, n)
}

// drop removes node id from the list.
func (l *lostList) drop(id idspace.ID) {
	*l = slices.DeleteFunc(*l, func(n lostNode) bool { return n.id == id })
}

// expire removes the nodes that were lost more than ttl ago.
func (l *lostList) expire(now mono.Time, ttl time.Duration) {
	*l = slices.DeleteFunc(*l, func(n lostNode) bool { return now.Sub(n.at) > ttl })
}

// onDown handles the loss of a neighbor. A failed neighbor is added to the lost list, and peers'
// reports that it is alive are ignored for a while. If this node has no neighbors left and lost
// several of them recently, it considers itself isolated.
func (p *partitionHealer) onDown(e env.Env, d *env.Down) {
	switch d.Why {
	case env.Left:
		p.lost.drop(d.Peer)
		p.known.markGone(d.Peer, e.Now().Add(deadRetryDelay))
		if node := p.known.find(d.Peer); node != nil {
			node.left = true
		}
		return
	case env.Unlinked:
		return
	}
	node := p.known.find(d.Peer)
	if node != nil && node.client {
		return // a client reconnects to its routers by itself
	}
	if node != nil {
		node.recheck = d.Why == env.Dead
		p.lost.add(lostNode{id: d.Peer, record: node.record, at: e.Now()}, maxLost)
		if p.postponed && p.isActive() {
			p.schedule(e) // shorten the interval just once, or churn would keep resetting the timer
		}
	}
	if p.tables.Phase == surrogate.Client && p.neighbors.isEmpty() {
		p.eagerUntil = e.Now().Add(eagerProbeWindow)
	}
	if d.Why == env.CutOff {
		return // the peer is alive, so do not mark it gone
	}
	p.known.markGone(d.Peer, e.Now().Add(deathTTL))
	if p.isActive() && p.neighbors.isEmpty() && p.absence.Lost(e.Now(), isolationTimeout) >= minLostForIsolation {
		p.becomeIsolated(e)
	}
}

// minLostForIsolation is how many neighbors a node with empty tables must have lost recently to
// conclude that it is itself cut off from the network. With fewer losses, the neighbors may really
// have crashed: in an overlay of three nodes, two may well fail.
const minLostForIsolation = 3

// becomeIsolated handles the loss of all neighbors. This node is more likely to be disconnected
// than to be the only survivor, so it stops answering as root. It also schedules an early
// self-probe to find the other nodes again (docs/protocol/membership.md §5.10).
func (p *partitionHealer) becomeIsolated(e env.Env) {
	p.doubts.add(doubtIsolated)
	e.SetTimer(timerKey(timerIsolation), isolationTimeout)
	p.probeIn(e, p.cfg.Eager/2)
}

// endIsolation lets this node answer as root again. It is called when a neighbor is admitted or the
// isolation timer expires.
func (p *partitionHealer) endIsolation(e env.Env) {
	if p.doubts.has(doubtIsolated) {
		p.doubts.remove(doubtIsolated)
		e.StopTimer(timerKey(timerIsolation))
	}
}

// admitted is called when node id has entered the tables. While two overlays merge, id may belong
// to the other overlay. This node then routes a self-probe through id, to find its own ring
// neighbors in that overlay.
func (p *partitionHealer) admitted(e env.Env, id idspace.ID) {
	p.doubtDeathsWith(e, id)
	p.lost.drop(id)
	p.endIsolation(e)
	if p.merge.isOpen(e.Now()) { // It may have joined since the notice was sent.
		p.announceMerge(e, []idspace.ID{id})
	}
	if now := e.Now(); p.isActive() && p.merge.isOpen(now) && now.Sub(p.overlayFoundAt) > mergeWindowLength && now.Sub(p.sent) > mergeWindowLength/10 {
		p.probeExcludingSelf(e, id) // otherwise id would route the probe straight back
	}
}

// doubtDeathsWith lets peers' reports of the lost nodes count again, if id was lost too and has
// returned without a restart. A short partition can heal link by link, without a merge.
func (p *partitionHealer) doubtDeathsWith(e env.Env, id idspace.ID) {
	i := slices.IndexFunc(p.lost, func(n lostNode) bool { return n.id == id })
	if i < 0 || p.lost[i].record != p.known.record(id) {
		return
	}
	for _, n := range p.lost {
		if node := p.known.find(n.id); node != nil && node.gone {
			node.ignoredUntil = min(node.ignoredUntil, e.Now())
		}
	}
}
