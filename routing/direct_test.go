package routing_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Node 42 shares a slot with node 41, and would get an ordinary request if 41 failed.
func TestDirectRequestTakesNoOtherHop(t *testing.T) {
	to := digits("41")
	for name, fail := range map[string]func(n *testNode, sent *wire.Routed){
		"silent": func(*testNode, *wire.Routed) {},
		"busy":   func(n *testNode, m *wire.Routed) { n.router.OnAck(n, to, &wire.Ack{Tx: m.Tx, Busy: true}) },
		"unreachable": func(n *testNode, _ *wire.Routed) {
			n.router.OnUnreachable(n, &env.Unreachable{Peer: to, Since: n.Now()})
		},
		"removed": func(n *testNode, _ *wire.Routed) { n.router.OnChanged(n, &env.Changed{Removed: []idspace.ID{to}}) },
	} {
		p := &testNetwork{nodes: map[idspace.ID]*testNode{}, undelivered: map[idspace.ID][]*wire.Routed{}}
		n := p.addNode("a", "41", "42").activate()
		n.advance(time.Second)
		n.router.RouteDirect(n, &wire.Routed{Call: 5, Key: to[:], Exact: true, BodyKind: wire.BodyKind_BODY_MESSAGE, DeadlineMs: 10_000})
		n.router.OnVerdict(n, &env.Verdict{Peer: to, Alive: true})
		if len(p.undelivered[to]) != 1 {
			t.Fatalf("%s: sent %v", name, p.undelivered)
		}
		fail(n, p.undelivered[to][0])
		for _, alive := range []bool{true, false} {
			n.advance(2 * time.Second)
			n.router.OnVerdict(n, &env.Verdict{Peer: to, Alive: alive})
		}
		if len(p.undelivered) != 1 || n.router.Pending() != 0 {
			t.Errorf("%s: sent %v, and holds %d", name, p.undelivered, n.router.Pending())
		}
		if retried := len(p.undelivered[to]) > 1; retried == (name == "busy") {
			t.Errorf("%s: %d transmissions", name, len(p.undelivered[to]))
		}
	}
}
