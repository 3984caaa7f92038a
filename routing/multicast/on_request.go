package multicast

import (
	"fmt"
	"math"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// OnRequest starts the multicast of an application message to all nodes under a prefix.
func (c *Caster) OnRequest(e env.Env, r *env.MulticastRequest) {
	switch {
	case !c.Router.Active():
		e.Deliver(&env.Outcome{Call: r.Call, Status: env.NotJoined})
		return
	case len(r.Payload) > wire.MaxPayload:
		e.Deliver(&env.Outcome{Call: r.Call, Status: env.TooLarge})
		return
	}
	m := &wire.Multicast{
		Call: e.Rand().Uint64(), Prefix: r.Prefix[:], Digits: uint32(r.Digits), Level: uint32(r.Digits),
	}
	a := &wire.Announcement{App: r.App, From: c.cfg.Self[:], Payload: r.Payload}
	if r.Signed {
		a.Origin = e.Sign(wire.OriginKind, wire.Pack(c.originOf(m, a)))
	}
	if r.Question {
		m.Question = a
	} else {
		m.Announcement = a
	}
	s := c.newState(e, peer{id: c.cfg.Self}, m)
	s.appCall, s.replies.skipMerge = r.Call, true // the caller merges the replies itself
	if r.Deadline != 0 {
		s.deadline = min(r.Deadline, e.Now().Add(math.MaxUint32*time.Millisecond))
	}
	if !c.register(e.Now(), s) {
		limit := fmt.Sprintf("the application has used its share of the %d multicasts that a node takes part in", 2*maxRunning)
		e.Deliver(&env.Outcome{Call: r.Call, Status: env.Busy, RetryAfter: c.Router.RetryAfter(e), Error: limit})
		return
	}
	c.begin(e, s)
}

// originOf returns the record that authenticates announcement a.
func (c *Caster) originOf(m *wire.Multicast, a *wire.Announcement) *wire.MessageRecord {
	return wire.NewMessageRecord(c.cfg.Network, m.Call, m.Prefix, a.App, a.Payload, m.Scope())
}

// OnInsert starts the multicast that announces a joining node. It is called at that node's
// surrogate, the current root of its ID.
func (c *Caster) OnInsert(e env.Env, r *env.Insert) {
	m := &wire.Multicast{
		Call: e.Rand().Uint64(), Prefix: r.Node[:], Digits: uint32(r.Digits), Level: uint32(r.Digits), Insertion: r.Insertion,
	}
	s := c.newState(e, peer{id: c.cfg.Self}, m)
	if !c.register(e.Now(), s) {
		e.Post(&env.Inserted{Node: r.Node, Insertion: r.Insertion, Failed: 1})
		return
	}
	e.SetTimer(s.timer(timerRelease), bystanderTimeout)
	c.begin(e, s)
}

// OnCancel detaches the caller from a multicast. The multicast itself continues until its lease
// expires.
func (c *Caster) OnCancel(call env.Call) {
	for _, id := range c.order {
		if s := c.multicasts[id]; s.appCall == call && call != 0 {
			s.appCall = 0
		}
	}
}
