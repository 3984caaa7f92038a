package world

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// conn is one end of a connection.
type conn struct {
	peer   *Host           // a host of this world, or a stand-in that is down
	last   mono.Time       // when the last message arrives; a stream keeps the order
	queued *[]wire.Message // messages that wait until the connection is open
	open   bool
	knows  bool // the peer has said that it has this host's record
	silent bool // the peer has dialed, and nothing has been sent to it yet
}

// Key returns the identifier of the peer.
func (c *conn) Key() *idspace.ID { return &c.peer.id }

const (
	// dialTimeout is how long it takes to find out that a node cannot be dialed, as in
	// internal/host/p2p.
	dialTimeout = 5 * time.Second
	// idleTime is how long a connection stays open that neither side uses.
	idleTime = 30 * time.Second
	// maxQueued limits the messages that wait for a connection.
	maxQueued = 64
)

// Send sends m over the open link to a node, if there is one.
func (h *Host) Send(to idspace.ID, m wire.Message) {
	c := h.conns.Find(to)
	switch {
	case h.muted:
	case c == nil:
		h.Emit(&env.Dropped{Why: "no link", Peer: to})
	case !c.open:
		if len(*c.queued) < maxQueued {
			*c.queued = append(*c.queued, m)
		}
	default:
		if c.silent {
			h.greet(c)
		}
		h.out = append(h.out, outgoing{c, m})
	}
}

// SendDial is Send, but opens the link first if there is none. That takes two round trips.
func (h *Host) SendDial(to idspace.ID, m wire.Message) {
	if h.muted || h.conns.Find(to) != nil {
		h.Send(to, m)
		return
	}
	w := h.world
	w.totals.Dials++
	if w.Hooks.Dialed != nil {
		w.Hooks.Dialed(h, to, m)
	}
	peer := w.byID[to]
	if peer == nil {
		peer = &Host{id: to, down: true}
	}
	c := &conn{peer: peer, queued: &[]wire.Message{m}}
	h.conns.Set(c)
	if peer == h || peer.down || !w.Reachable(h, peer) {
		w.After(dialTimeout, func() { h.unreachable(to, c) })
		return
	}
	rtt := w.oneWay(h, peer) + w.oneWay(peer, h)
	w.After(2*rtt, func() { h.dialed(to, c) })
}

func (h *Host) unreachable(to idspace.ID, c *conn) {
	if h.conns.Find(to) != c || c.open {
		return // the peer has dialed meanwhile
	}
	h.conns.Delete(to)
	h.local(&env.Unreachable{Peer: to})
}

// dialed opens both ends of a connection.
func (h *Host) dialed(to idspace.ID, c *conn) {
	switch {
	case h.down || h.conns.Find(to) != c || c.open:
		return
	case c.peer.down || !h.world.Reachable(h, c.peer):
		h.unreachable(to, c)
		return
	}
	other := c.peer.conns.Find(h.id)
	if other == nil || other.peer != h {
		other = &conn{peer: h}
		c.peer.conns.Set(other)
	}
	c.peer.opened(other, peerDialed)
	h.opened(c, weDialed)
}

// dialer says which side has opened a connection.
type dialer uint8

const (
	weDialed dialer = iota
	peerDialed
)

// opened sends a hello and then the messages that have waited. The side that was dialed sends its
// hello only with its first message.
func (h *Host) opened(c *conn, by dialer) {
	c.open = true
	if c.silent = c.queued == nil; !c.silent {
		h.greet(c)
		for _, m := range *c.queued {
			h.out = append(h.out, outgoing{c, m})
		}
		c.queued = nil
		h.local(&env.LinkOpened{Peer: c.peer.id, Dialed: by == weDialed})
	}
	h.idle(c)
	h.flush()
}

// greet sends a hello to a peer. It contains this host's record unless the peer has it already.
func (h *Host) greet(c *conn) {
	c.silent = false
	known := h.node.Known(c.peer.id)
	hello := &wire.Hello{
		Version: 1, Network: h.world.cfg.Network,
		KnownGeneration: known.Generation, KnownVersion: known.Version,
	}
	if !c.knows {
		hello.Record = h.record
	}
	h.out = append(h.out, outgoing{c, hello})
}

// greeted notes whether a peer has this host's record.
func (h *Host) greeted(by *Host, hello *wire.Hello) {
	if c := h.conns.Find(by.id); c != nil {
		c.knows = hello.Known() == h.node.Known(h.id)
	}
}

// Link connects two hosts at once and without messages, for overlays that start with full tables.
func (w *World) Link(a, b *Host) {
	for _, end := range [...][2]*Host{{a, b}, {b, a}} {
		if end[0].conns.Find(end[1].id) == nil {
			end[0].conns.Set(&conn{peer: end[1], open: true})
		}
	}
}

// used closes a link after some time if neither side uses it any more.
func (h *Host) used(u *env.LinkUsed) {
	if c := h.conns.Find(u.Peer); c != nil && u.Mine == wire.Use_USE_NONE && u.Theirs == wire.Use_USE_NONE {
		h.idle(c)
	}
}

// idle closes a connection after some time, unless one side uses it by then.
func (h *Host) idle(c *conn) {
	h.world.After(idleTime, func() {
		peer := c.peer
		if h.down || h.conns.Find(peer.id) != c || h.node.Linked(peer.id) {
			return
		}
		if other := peer.conns.Find(h.id); !peer.down && other != nil && other.peer == h {
			if peer.node.Linked(h.id) {
				return
			}
			peer.conns.Delete(h.id)
		}
		h.conns.Delete(peer.id)
	})
}

// Reachable reports whether packets pass between two hosts in both directions.
func (w *World) Reachable(a, b *Host) bool { return w.passes(a, b) && w.passes(b, a) }

// passes reports whether packets pass from one host to another. Only a partition affects the first
// place, because all nodes must be able to reach the start of an overlay.
func (w *World) passes(from, to *Host) bool {
	switch {
	case w.side(from) != w.side(to):
		return false
	case from.place == 0 || to.place == 0:
		return true
	}
	low, high := uint64(min(from.place, to.place)), uint64(max(from.place, to.place))
	if w.cfg.Nontransitive > 0 && w.drawn(low<<32^high) < w.cfg.Nontransitive {
		return false
	}
	if w.oneWayLost > 0 {
		pair := w.drawn(^(low<<32 ^ high))
		return pair >= w.oneWayLost || (pair < w.oneWayLost/2) == (from.place < to.place)
	}
	return true
}

// drawn returns a number from 0 to below 1 that depends only on the seed and x.
func (w *World) drawn(x uint64) float64 {
	x = (w.cfg.Seed ^ x) * 0x9e3779b97f4a7c15
	x ^= x >> 32
	x *= 0xff51afd7ed558ccd
	return float64(x>>11) / (1 << 53)
}

// LoseOneWay makes a share of the pairs of hosts lose everything in one direction from now on.
// Their connections stay open, but no new ones can be opened.
func (w *World) LoseOneWay(share float64) { w.oneWayLost = share }

// side returns the side of a host in a partition. Hosts at places added since are on the larger
// side.
func (w *World) side(h *Host) uint8 {
	if int(h.place) < len(w.cut) {
		return w.cut[h.place]
	}
	return 0
}

// Crash stops a host without a goodbye.
func (w *World) Crash(h *Host) {
	if h.down {
		return
	}
	w.note(uint64(h.number), 0xdead)
	h.down, h.died = true, w.now
	for _, i := range h.timers.lists {
		for ; i >= 0; i = w.timers[i].next {
			w.timers[i].host = gone
		}
	}
	h.node, h.conns, h.timers, h.out = nil, idspace.Index[*conn]{}, timerTable{}, nil
}

// Stalled reports whether a host does not run now.
func (h *Host) Stalled() bool { return h.world.now.Before(h.stalled) }

// Stall keeps a host from running for d.
func (w *World) Stall(h *Host, d time.Duration) { h.stalled = max(h.stalled, w.now.Add(d)) }

// Partition cuts the network in two: places for which side is true can reach only each other, and
// so can the others. nil ends the partition.
func (w *World) Partition(side func(place int) bool) {
	w.cut = nil
	if side == nil {
		return
	}
	most := 0
	for _, h := range w.hosts {
		most = max(most, int(h.place))
	}
	w.cut = slices.Repeat([]uint8{0}, most+1)
	for place := range w.cut {
		if side(place) {
			w.cut[place] = 1
		}
	}
}
