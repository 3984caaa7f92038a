package multicast

import (
	"crypto/sha256"
	"fmt"
	"math"
	"time"

	"google.golang.org/protobuf/proto"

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
		a.Origin = c.sign(e, m, a)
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

// sign returns the origin record that authenticates announcement a, in the same format as for
// unicast messages.
func (c *Caster) sign(e env.Env, m *wire.Multicast, a *wire.Announcement) *wire.SignedRecord {
	hash := sha256.Sum256(a.Payload)
	payload, err := proto.MarshalOptions{Deterministic: true}.Marshal(&wire.MessageRecord{
		Network: c.cfg.Network, Call: m.Call, Key: m.Prefix, App: a.App, PayloadHash: hash[:], Scope: m.Scope(),
	})
	if err != nil {
		panic(fmt.Sprintf("multicast: packing an origin: %v", err)) // the public API has validated the strings
	}
	return e.Sign(wire.OriginKind, payload)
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
