package world

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// SendDial is like Send, but first dials the node if there is no link.
func (h *Host) SendDial(to idspace.ID, m wire.Message, p env.Priority) {
	if c := h.conns.Find(to); h.muted || c != nil {
		h.Send(to, m)
		if c != nil && c.dial != nil {
			c.dial.Raise(p)
			h.pollDials()
		}
		return
	}
	w := h.world
	d := h.dials.Request(w.now, to, p)
	if d == nil {
		w.After(0, func() { h.local(&env.Unreachable{Peer: to}) })
		return
	}
	w.totals.Dials++
	if w.Hooks.Dialed != nil {
		w.Hooks.Dialed(h, to, m)
	}
	h.conns.Set(&conn{peer: w.hostOf(to), queued: &[]wire.Message{m}, dial: d, since: w.now})
	h.pollDials()
}

// Conn returns the state of the connection to a node.
func (h *Host) Conn(to idspace.ID) env.Conn {
	switch c := h.conns.Find(to); {
	case c == nil && !h.dials.Affords(h.world.now, to):
		return env.Conn{State: env.Unaffordable}
	case c == nil || c.open && h.world.cfg.Transport == Datagram:
		return env.Conn{}
	case c.open:
		return env.Conn{State: env.Open, Since: c.since}
	case c.dial.Started():
		return env.Conn{State: env.Dialing, Since: c.since}
	default:
		return env.Conn{State: env.Queued, Since: c.since}
	}
}

// Congested reports whether handshakes queue up behind the uplink.
func (h *Host) Congested() bool { return h.dials.Congested(h.world.now) }

// hostOf returns the latest host of a node, or a placeholder that is down.
func (w *World) hostOf(id idspace.ID) *Host {
	if h := w.byID[id]; h != nil {
		return h
	}
	return &Host{id: id, down: true}
}

// neighborChanged starts and ends the search for a neighbor.
func (h *Host) neighborChanged(ev *env.NeighborChanged) {
	failed := ev.State == env.NeighborDead || ev.State == env.NeighborCutOff
	h.dials.SetNeighbors(h.world.now, h.node.LinkCount())
	switch {
	case ev.State == env.NeighborJoined:
		h.dials.Forget(ev.Peer)
	case (failed || ev.State == env.NeighborLeft) && slices.Contains(h.seeds, ev.Peer):
		h.dials.Search(h.world.now, ev.Peer, dial.Seed)
		h.pollDials()
	case failed:
		h.dials.Search(h.world.now, ev.Peer, dial.Neighbor)
		h.pollDials()
	}
}

// pollDials starts the dials that are due, and schedules the next call.
func (h *Host) pollDials() {
	w := h.world
	start, next := h.dials.Poll(w.now)
	for _, d := range start {
		h.handshake(d)
	}
	if next == 0 || w.now < h.pollAt && h.pollAt <= next {
		return
	}
	h.pollAt = next
	w.After(next.Sub(w.now), func() {
		if !h.down && h.pollAt == next {
			h.pollDials()
		}
	})
}

// handshake performs a dial. It ends after one round trip, and the link opens after another.
func (h *Host) handshake(d *dial.Dial) {
	w, peer := h.world, h.world.hostOf(d.To)
	if peer == h || peer.down || !w.Reachable(h, peer) {
		w.meter.failDial(d.Timeout)
		w.After(d.Timeout, func() {
			h.endDial(d, dial.TimedOut)
			h.openLink(d, peer, false)
		})
		return
	}
	w.meter.handshake(h, peer)
	rtt := w.oneWay(h, peer) + w.oneWay(peer, h)
	w.After(rtt, func() { h.endDial(d, dial.Connected) })
	w.After(2*rtt, func() { h.openLink(d, peer, !peer.down && w.Reachable(h, peer)) })
}

func (h *Host) endDial(d *dial.Dial, r dial.Result) {
	if !h.down {
		h.dials.Done(h.world.now, d, r)
		h.pollDials()
	}
}

// openLink opens both ends of the connection, or reports the peer unreachable.
func (h *Host) openLink(d *dial.Dial, peer *Host, reached bool) {
	if h.down {
		return
	}
	if reached {
		h.world.meter.open(h.world.now, h, peer)
	}
	switch c := h.conns.Find(d.To); {
	case d.Search && reached:
		h.local(&env.Reachable{Peer: d.To})
	case c == nil || c.dial != d: // The peer has dialed meanwhile, or a search has failed.
	case !reached:
		h.conns.Delete(d.To)
		h.local(&env.Unreachable{Peer: d.To})
	default:
		c.peer = peer
		peer.accept(h)
		h.opened(c, weDialed)
	}
}

// accept opens this host's end of a connection that another host has dialed.
func (h *Host) accept(from *Host) {
	c := h.conns.Find(from.id)
	if c == nil || c.open && c.peer != from {
		c = &conn{peer: from, since: h.world.now}
		h.conns.Set(c)
	}
	c.peer = from
	h.opened(c, peerDialed)
}
