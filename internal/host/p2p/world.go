package p2p

import (
	"math/rand/v2"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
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
	r, err := signRecord(kind, payload, l.key)
	if err != nil {
		panic("p2p: signing: " + err.Error()) // our own key and payload are always valid
	}
	return r
}

// SetTimer has the machine called with k after d.
func (l *loop) SetTimer(k env.TimerKey, d time.Duration) { l.timers.start(k, l.now.Add(d)) }

// StopTimer cancels the timer k.
func (l *loop) StopTimer(k env.TimerKey) { l.timers.stop(k) }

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
		l.lifetime.start(func() { l.overtake(ev.Generation) })
	case *env.Dropped:
		l.counts.drops.add(ev.Why)
	}
	l.observe(ev)
}

// drop counts a message to or from a peer that was dropped, and tells observers.
func (l *loop) drop(why string, peer idspace.ID) {
	l.Emit(&env.Dropped{Why: why, Peer: peer})
}
