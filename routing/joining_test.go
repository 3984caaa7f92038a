package routing_test

import (
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Node 8 is joining, with the proxy a. It gets a message for the client c1, whose router is 4.
func TestJoiningNodeKeepsTheRoutersOfAClient(t *testing.T) {
	for name, x := range map[string]struct {
		neighbors []string
		hold      bool
		next      string
	}{
		"empty tables":                 {next: "a"},
		"a neighbor near the client":   {neighbors: []string{"c", "4"}, next: "4"},
		"held until it knows a router": {hold: true, next: "4"},
	} {
		p := &testNetwork{nodes: map[idspace.ID]*testNode{}, undelivered: map[idspace.ID][]*wire.Routed{}}
		joining := p.addNode("8", x.neighbors...)
		joining.router.Defer(joining, digits("a"))
		if x.hold {
			joining.router.Hold(joining)
		}
		router := digits("4")
		m := requestFrom("b", "c1", wire.BodyKind_BODY_MESSAGE)
		m.Exact = true
		m.Routers = router[:]
		joining.router.OnRouted(joining, digits("b"), m)
		if x.hold {
			joining.addNeighbor("4")
			joining.activate()
		}
		got := p.undelivered[digits(x.next)]
		if len(got) != 1 || !slices.Equal(got[0].Routers, router[:]) {
			t.Errorf("%s: sent %v, want the message with its router at %s", name, p.undelivered, x.next)
		}
	}
}
