package placement_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// Half of the nodes have gone. Tombstones are still queued for them, and are never confirmed. They
// must not shrink the congestion window, or delay a leave while the server probes those nodes.
func TestFormerNeighborsDelayNothing(t *testing.T) {
	n, objects := newDozenNodeNet(t)
	server := n.hosts[0]
	for _, o := range objects {
		server.publish(o, false)
	}
	n.run(10 * time.Second)
	for _, h := range n.hosts[6:] {
		n.kill(h)
	}
	n.run(time.Second)
	for _, h := range n.hosts[6:] {
		server.links.Open(h.id).Asked = wire.Use_USE_LEAF
	}
	window := server.placer.CongestionWindow()
	for _, o := range objects {
		server.publish(o, true)
	}
	server.pendingHandOvers[idspace.ID{}]++
	server.step(func() { server.placer.OnHandOver(server, &env.HandOver{}) })
	n.run(1400 * time.Millisecond) // less than the timeout of a confirmation
	if server.pendingHandOvers[idspace.ID{}] != 0 {
		t.Error("the hand-over has not ended")
	}
	if n.run(2 * time.Second); server.placer.CongestionWindow() < window {
		t.Errorf("the window has shrunk from %v to %v", window, server.placer.CongestionWindow())
	}
	for _, h := range n.living() {
		for _, o := range objects {
			if p := h.store.Find(pointers.Key{GUID: n.names.ID(o), App: "app"}, server.id); p != nil && p.State != pointers.Withdrawn {
				t.Fatalf("%s holds %v", h.name, p)
			}
		}
	}
}
