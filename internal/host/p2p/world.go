package p2p

import (
	"math/rand/v2"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/limits"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

var _ env.World = (*loop)(nil)

// Now is the time of the present step.
func (l *loop) Now() mono.Time { return l.now }

// Rand is the source of the machine's random numbers.
func (l *loop) Rand() *rand.Rand { return l.random }

// Send sends m to a node if there is a connection to it. Otherwise m is dropped.
func (l *loop) Send(to idspace.ID, m wire.Message) {
	k, why := l.link(to)
	if k == nil {
		l.drop(why, to)
		return
	}
	l.enqueue(k, m)
}

// SendDial sends m to a node, and dials it if there is no connection.
func (l *loop) SendDial(to idspace.ID, m wire.Message) {
	k, why := l.link(to)
	if k == nil && why == noLink {
		k, why = l.dial(to, m, false)
	} else if k != nil && (l.outdated(k) || l.leadsToFormerHost(k)) {
		l.remove(k)
		k, why = l.dial(to, m, true)
	}
	if k == nil {
		l.drop(why, to)
		l.pending = append(l.pending, &env.Unreachable{Peer: to})
		return
	}
	k.reportUnreachable = true
	l.enqueue(k, m)
}

// Sign signs a record with this node's key.
func (l *loop) Sign(kind wire.RecordKind, payload []byte) *wire.SignedRecord {
	r, err := records.Sign(kind, payload, l.key)
	if err != nil {
		panic("p2p: signing: " + err.Error()) // our own key and payload are always valid
	}
	return r
}

// SetTimer has the machine called with k after d.
func (l *loop) SetTimer(k env.TimerKey, d time.Duration) { l.timers.Set(k, l.now.Add(d)) }

// StopTimer cancels the timer k.
func (l *loop) StopTimer(k env.TimerKey) { l.timers.Stop(k) }

// Emit passes an event to all observers. It first acts on events that concern the host.
func (l *loop) Emit(ev env.Event) {
	switch ev := ev.(type) {
	case *env.LinkUsed:
		l.setUse(ev)
	case *env.Measured:
		if p, ok := l.peer(ev.Peer); ok {
			l.host.Peerstore().RecordLatency(p, ev.RTT)
		}
	case *env.Routers:
		l.setRouters(ev.IDs)
	case *env.Outlived:
		l.jobs.Go(func() { l.overtake(ev.Generation) })
	case *env.Dropped:
		l.counts.drops.add(ev.Why)
	}
	l.observe(ev)
}

// drop counts a message to or from a peer that was dropped, and tells observers.
func (l *loop) drop(why string, peer idspace.ID) {
	l.Emit(&env.Dropped{Why: why, Peer: peer})
}

// linkUse is the priority that the connection manager was last given for a peer.
type linkUse struct {
	peer peer.ID
	limits.Priority
}

// setUse records how a link is used and updates its priority in the connection manager.
func (l *loop) setUse(ev *env.LinkUsed) {
	old, known := l.uses[ev.Peer]
	next := linkUse{old.peer, limits.PriorityOf(max(ev.Mine, ev.Theirs), ev.Protect)}
	if !known {
		p, ok := l.peer(ev.Peer)
		if !ok {
			return
		}
		next.peer = p
	}
	limits.SetPriority(l.host.ConnManager(), next.peer, old.Priority, next.Priority)
	if next.Priority != (limits.Priority{}) {
		l.uses[ev.Peer] = next
		return
	}
	delete(l.uses, ev.Peer)
	if len(l.uses) == 0 {
		l.bootstrap.CheckIsolation()
	}
}

// peer returns the peer ID of a node that has a link or is in the address book.
func (l *loop) peer(id idspace.ID) (peer.ID, bool) {
	if k, ok := l.links[id]; ok {
		return k.peer, true
	}
	return l.book.Peer(id)
}
