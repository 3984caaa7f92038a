package p2p

import (
	"math/rand/v2"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

var _ env.World = (*loop)(nil)

// Now returns the time of the current step.
func (l *loop) Now() mono.Time { return l.now }

// Rand returns the state machine's random number generator.
func (l *loop) Rand() *rand.Rand { return l.random }

// Send sends m to a node over an existing connection. If there is none, m is dropped.
func (l *loop) Send(to idspace.ID, m wire.Message) {
	k, reason := l.link(to)
	if k == nil {
		l.drop(reason, to)
		return
	}
	l.enqueue(k, m)
}

// SendDial sends m to a node, and dials it if there is no connection.
func (l *loop) SendDial(to idspace.ID, m wire.Message, priority env.Priority) {
	k, reason := l.link(to)
	if k == nil && reason == noLink {
		k, reason = l.dial(to, m, priority, false)
	} else if k != nil && (l.outdated(k) || l.leadsToOldHost(k)) {
		l.remove(k)
		k, reason = l.dial(to, m, priority, true)
	}
	if k == nil {
		l.drop(reason, to)
		l.pending = append(l.pending, &env.Unreachable{Peer: to})
		return
	}
	if k.turn.isWaiting() {
		l.conns.dials.raise(k.turn, priority)
	}
	k.reportUnreachable = true
	l.enqueue(k, m)
}

// Conn returns the state of the connection to a node.
func (l *loop) Conn(to idspace.ID) env.Conn {
	switch k := l.links[to]; {
	case k == nil:
		if p, _ := l.book.Peer(to); !l.conns.isConnected(p) && !l.conns.dials.affords(to) {
			return env.Conn{State: env.Unaffordable}
		}
		return env.Conn{}
	case l.outdated(k) || k.droppedAt == l.now:
		return env.Conn{}
	case l.reconnecting[to] > 0: // As for a queued dial, the delay is this host's.
		return env.Conn{State: env.Queued, Since: max(k.created, k.droppedAt)}
	case k.opened != 0:
		return env.Conn{State: env.Open, Since: max(k.created, k.droppedAt), Packets: packetsReceived(k.conn)}
	case k.turn.isWaiting():
		return env.Conn{State: env.Queued, Since: max(k.created, k.droppedAt)}
	default:
		return env.Conn{State: env.Dialing, Since: max(k.created, k.droppedAt)}
	}
}

// Congested reports whether handshakes or packets queue up behind a slow link.
func (l *loop) Congested() bool { return l.conns.dials.congested() || l.stalls.Congested() }

// Sign signs a record with this node's key.
func (l *loop) Sign(kind wire.RecordKind, payload []byte) *wire.SignedRecord {
	r, err := records.Sign(kind, payload, l.key)
	if err != nil {
		panic("p2p: signing: " + err.Error()) // This node's own key and payloads are always valid.
	}
	return r
}

// SetTimer schedules timer k to fire after d.
func (l *loop) SetTimer(k env.TimerKey, d time.Duration) { l.timers.Set(k, l.now.Add(d)) }

// StopTimer cancels the timer k.
func (l *loop) StopTimer(k env.TimerKey) { l.timers.Stop(k) }

// Emit applies an event's effects on the host, if it has any, and passes it to all observers.
func (l *loop) Emit(ev env.Event) {
	switch ev := ev.(type) {
	case *env.LinkUsed:
		l.setUse(ev)
	case *env.Measured:
		if p, ok := l.peer(ev.Peer); ok {
			l.host.RecordRTT(p, ev.RTT)
		}
	case *env.NeighborChanged:
		l.neighborChanged(ev)
		l.keysFrom.stale = true
		if ev.State == env.NeighborDead {
			l.MessageStreams.abort(ev.Peer)
		}
	case *env.Ready:
		l.Recovery.Ready()
	case *env.Routers:
		l.setRouters(ev.IDs)
	case *env.Dropped:
		l.counts.drops.add(ev.Why)
	}
	l.observe(ev)
}

// neighborChanged keeps recovery, NAT traversal and the stall monitor up to date.
func (l *loop) neighborChanged(ev *env.NeighborChanged) {
	switch ev.State {
	case env.NeighborSuspected:
		l.traversal.CheckLocalAddrs()
	case env.NeighborJoined, env.NeighborRenewed:
		l.Recovery.NeighborJoined(ev.Peer)
	case env.NeighborDead, env.NeighborCutOff, env.NeighborLeft:
		failed := ev.State != env.NeighborLeft && !l.HasClosed(ev.Peer) && !l.cfg.Roster.IsRemoved(ev.Peer)
		if p, ok := l.peer(ev.Peer); ok && failed {
			l.stalls.Suspect(p)
		}
		l.Recovery.NeighborGone(ev.Peer, failed)
	}
}

// drop counts a dropped message and notifies observers.
func (l *loop) drop(reason string, peer idspace.ID) {
	if trace := l.cfg.Node.Trace; trace != nil {
		trace("drop", peer, reason)
	}
	l.Emit(&env.Dropped{Why: reason, Peer: peer})
}

// linkUse is the priority that the connection manager was last given for a peer.
type linkUse struct {
	peer peer.ID
	nodehost.Priority
}

// weights maps the use of a link to its weight in the connection manager.
var weights = [...]int{wire.Use_USE_NONE: 0, wire.Use_USE_SPARE: 5, wire.Use_USE_SOLE: 20, wire.Use_USE_STARVED: 20, wire.Use_USE_LEAF: 40}

func priorityOf(ev *env.LinkUsed) nodehost.Priority {
	use := max(ev.Mine, ev.Theirs)
	p := nodehost.Priority{Weight: weights[use]}
	switch {
	case ev.Protect && ev.Mine == wire.Use_USE_NONE: // a client
		p.Claim = nodehost.Guest
	case ev.Protect:
		p.Claim = nodehost.Essential
	case use >= wire.Use_USE_SOLE:
		p.Claim = nodehost.Member
	}
	return p
}

// setUse records how a link is used and updates its priority in the connection manager.
func (l *loop) setUse(ev *env.LinkUsed) {
	old, known := l.uses[ev.Peer]
	next := linkUse{old.peer, priorityOf(ev)}
	if !known {
		p, ok := l.peer(ev.Peer)
		if !ok {
			return
		}
		next.peer = p
	}
	l.host.SetPriority(next.peer, next.Priority)
	used := next.Priority != (nodehost.Priority{})
	if used != known {
		l.Recovery.LinkUsed(ev.Peer, used)
	}
	if used {
		l.uses[ev.Peer] = next
		l.trimmedBy.Store(nil)
		return
	}
	delete(l.uses, ev.Peer)
}

// peer returns the peer ID of a node that has a link or is in the address book.
func (l *loop) peer(id idspace.ID) (peer.ID, bool) {
	if k, ok := l.links[id]; ok {
		return k.peer, true
	}
	return l.book.Peer(id)
}
