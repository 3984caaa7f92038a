package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// TestMulticastCost counts the messages of a multicast to all nodes. Each node must receive it
// exactly once, at a cost of about one message and two acknowledgements.
func TestMulticastCost(t *testing.T) {
	t.Parallel()
	c := small(sizetest.Of(100, 400, 1000))
	c.Objects, c.LookupEvery, c.LocateEvery, c.PublishEvery = 0, 0, 0, 0
	r := started(t, c)
	got := make(map[*world.Host]int)
	var outcome *env.Outcome
	r.world.Hooks.Upcall = func(h *world.Host, u *env.Upcall) *env.HandlerReply {
		got[h]++
		return &env.HandlerReply{}
	}
	r.world.Hooks.Outcome = func(_ *world.Host, o *env.Outcome) { outcome = o }
	before := r.kinds.kinds
	r.people.active[17].host.Request(&env.MulticastRequest{Call: 1, App: app, Payload: []byte("news")})
	r.world.Run(10 * time.Second)
	if outcome == nil || outcome.Spread != (env.Spread{Reached: c.Nodes, Handled: c.Nodes}) {
		t.Fatalf("outcome %+v", outcome)
	}
	for h, n := range got { // order does not matter
		if n != 1 {
			t.Errorf("%v has it %d times", h, n)
		}
	}
	sent := r.kinds.kinds[wire.KindMulticast].minus(before[wire.KindMulticast])
	acks := r.kinds.kinds[wire.KindMulticastAck].minus(before[wire.KindMulticastAck])
	t.Logf("%d nodes have it, by %d messages and %d acknowledgements", len(got), sent.messages, acks.messages)
	if nodes := uint64(c.Nodes); len(got) != c.Nodes || 10*sent.messages > 11*nodes || 10*acks.messages > 22*nodes {
		t.Errorf("%d nodes have it, by %d messages and %d acknowledgements", len(got), sent.messages, acks.messages)
	}
}
