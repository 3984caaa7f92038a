package model

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Courier implements the part of Deliver that all protocols share: it sends a payload to the
// servers that the protocol has found, and replies to payloads from other nodes.
type Courier struct {
	// Self is the address of the node.
	Self Addr
	// Timeout is how long to wait for a server's reply.
	Timeout time.Duration
	// What is the Timer.What of the courier's timers. The node must pass those timers to OnTimer.
	What uint8
	// Served lists the objects that this node has.
	Served []idspace.ID
	open   map[uint64]*parcel
}

type parcel struct {
	key   idspace.ID
	left  []Addr
	tried []Addr
}

type payload struct {
	call uint64
	key  idspace.ID
}

type payloadReply struct {
	call uint64
	took bool
}

// payloadSize is the size of a small request: a call number, an object and 32 bytes of content.
const payloadSize = 8 + idspace.Size + 32

func (payload) Kind() string      { return "payload" }
func (payload) Size() int         { return payloadSize }
func (payloadReply) Kind() string { return "payload-reply" }
func (payloadReply) Size() int    { return 8 + 32 }

// Has reports whether this node has an object.
func (c *Courier) Has(key idspace.ID) bool { return slices.Contains(c.Served, key) }

// Begin applies a Publish or an Unpublish to Served. It completes a request immediately if this
// node has the object, and reports whether it did.
func (c *Courier) Begin(w World, r Request) bool {
	if r.Op == Publish && !c.Has(r.Key) {
		c.Served = append(c.Served, r.Key)
	}
	if r.Op == Unpublish {
		c.Served = slices.DeleteFunc(c.Served, func(k idspace.ID) bool { return k == r.Key })
	}
	if !c.Has(r.Key) || !r.NeedsOneServer() {
		return false
	}
	if r.Op == Deliver {
		w.Delivered(r.Call)
	}
	w.Done(Outcome{Call: r.Call, OK: true, Servers: []Addr{c.Self}})
	return true
}

// Ship sends the payload of r to each server in turn, until one replies that it has the object. If
// servers is empty, the object is reported absent.
func (c *Courier) Ship(w World, r Request, servers []Addr) {
	// A stale lookup result may list this node, although Here found that it lacks the object.
	servers = slices.DeleteFunc(slices.Clone(servers), func(s Addr) bool { return s == c.Self })
	if c.open == nil {
		c.open = map[uint64]*parcel{}
	}
	if len(servers) == 0 {
		w.Done(Outcome{Call: r.Call, Absent: true})
		return
	}
	c.open[r.Call] = &parcel{key: r.Key, left: servers}
	c.next(w, r.Call)
}

func (c *Courier) next(w World, call uint64) {
	p := c.open[call]
	if len(p.left) == 0 {
		c.end(w, Outcome{Call: call, Servers: p.tried})
		return
	}
	to := p.left[0]
	p.left, p.tried = p.left[1:], append(p.tried, to)
	w.SetTimer(Timer{What: c.What, N: call}, c.Timeout)
	w.Send(to, payload{call: call, key: p.key})
}

func (c *Courier) end(w World, o Outcome) {
	delete(c.open, o.Call)
	w.StopTimer(Timer{What: c.What, N: o.Call})
	w.Done(o)
}

// Step handles a message if it is a payload or the reply to one.
func (c *Courier) Step(w World, from Addr, m Message) (took bool) {
	switch m := m.(type) {
	case payload:
		had := c.Has(m.key)
		if had {
			w.Delivered(m.call)
		}
		w.Send(from, payloadReply{call: m.call, took: had})
	case payloadReply:
		switch p := c.open[m.call]; {
		case p == nil || p.tried[len(p.tried)-1] != from:
		case m.took:
			c.end(w, Outcome{Call: m.call, OK: true, Servers: []Addr{from}})
		default:
			c.next(w, m.call)
		}
	default:
		return false
	}
	return true
}

// OnTimer handles the timeout of the current server by trying the next one.
func (c *Courier) OnTimer(w World, k Timer) {
	if c.open[k.N] != nil {
		c.next(w, k.N)
	}
}
