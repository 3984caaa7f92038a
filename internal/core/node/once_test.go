package node_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// handed describes an application message that a test injects into its destination, as if from the
// last hop. The message's total lifetime is 10 s.
type handed struct {
	call    uint64
	payload string
	age     time.Duration
	again   bool // the message is a retransmission
}

// hand injects a message from h into its destination node.
func (h *host) hand(to *host, m handed) {
	const ttl = 10 * time.Second
	to.node.Step(to, h.id, &wire.Routed{
		Call: m.call, Tx: m.call, Key: to.id[:], Exact: true, BodyKind: wire.BodyKind_BODY_MESSAGE, Resent: m.again,
		Path: h.id[:], HopsLeft: 30, DeadlineMs: uint32((ttl - m.age).Milliseconds()),
		Body: wire.Pack(&wire.AppMessage{App: "test", Payload: []byte(m.payload), TtlMs: uint32(ttl.Milliseconds())}),
	})
}

// handled returns how often h's application has received the payload.
func (h *host) handled(payload string) (times int) {
	for _, u := range h.upcalls {
		if string(u.Payload) == payload {
			times++
		}
	}
	return times
}

// A message must be delivered only once, even if a duplicate arrives 5 s later and the server
// receives 10 000 other messages per second in between.
func TestAtMostOnceUnderHighLoad(t *testing.T) {
	t.Parallel()
	n := newNet(t, 1)
	n.overlay(3)
	server, hop, other := n.hosts[0], n.hosts[1], n.hosts[2]
	hop.hand(server, handed{call: 1, payload: "once"})
	for i := range uint64(50_000) {
		n.run(100 * time.Microsecond)
		hop.hand(server, handed{call: 2 + i, payload: "between"})
	}
	other.hand(server, handed{call: 1, payload: "once", age: 5 * time.Second, again: true})
	n.run(time.Second)
	if once, between := server.handled("once"), server.handled("between"); once != 1 || between != 50_000 {
		t.Errorf("handled %d times, %d of the others", once, between)
	}
}

// restart replaces the host's node with a new generation, and has it join.
func (h *host) restart() {
	h.net.t.Helper()
	h.sign(func(r *wire.NodeRecord) { r.Generation++ })
	clear(h.timers)
	clear(h.open)
	var err error
	h.node, err = node.New(node.Config{Self: h.id, Network: "test", Record: h.record, Generation: 2, Lease: lease.New([4]uint64{1 << 32}), Trace: h.trace()})
	if err != nil {
		h.net.t.Fatal(err)
	}
	h.node.Start(h)
	h.net.join(h)
}

// If a message was delivered before the receiver restarted, a retransmission must not be delivered
// after the restart. The receiver must still deliver first transmissions, and retransmissions of
// messages that were first sent after the restart.
func TestAtMostOnceAcrossRestart(t *testing.T) {
	t.Parallel()
	n := newNet(t, 1)
	n.overlay(3)
	server, hop, other := n.hosts[2], n.hosts[0], n.hosts[1]
	hop.hand(server, handed{call: 1, payload: "before"})
	n.run(time.Second)
	started := n.now
	server.restart()
	n.run(3 * time.Second)
	up := n.now.Sub(started)
	other.hand(server, handed{call: 1, payload: "before", age: up + time.Second, again: true})
	hop.hand(server, handed{call: 2, payload: "waited for the server", age: up + time.Second})
	hop.hand(server, handed{call: 3, payload: "sent again", age: up - 1100*time.Millisecond, again: true})
	n.run(time.Second)
	for _, payload := range []string{"before", "waited for the server", "sent again"} {
		if times := server.handled(payload); times != 1 {
			t.Errorf("%q: handled %d times", payload, times)
		}
	}
}
