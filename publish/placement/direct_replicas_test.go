package placement_test

import (
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/placement"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// TestDirectReplicasExpire publishes an object and gives it direct replicas. After three hours with
// no further audit, both the pointer and the direct replicas must be gone.
func TestDirectReplicasExpire(t *testing.T) {
	s := newHarness(t, pointers.Limits{}, placement.Config{})
	s.addNeighbor(s.ID("a"), time.Millisecond)
	s.arrive(&datadriven.TestData{CmdArgs: []datadriven.CmdArg{{Key: "y"}}}, s.Self)
	s.placer.OnAudited(s, &env.Audited{
		GUID: s.ID("y"), App: "app", Roots: []env.Surrounding{{Lack: []idspace.ID{s.ID("far")}}, {Have: []idspace.ID{s.ID("far")}}, {}, {Lack: []idspace.ID{s.ID("other")}}},
	})
	if keys, nodes := s.placer.DirectReplicas(); keys != 2 || nodes != 2 {
		t.Fatalf("%d direct replicas for %d keys, want 2 for 2", nodes, keys)
	}
	s.Advance(3*time.Hour, func(k env.TimerKey) { s.placer.OnTimer(s, k) })
	if keys, nodes := s.placer.DirectReplicas(); keys != 0 || nodes != 0 || s.store.Len() != 0 {
		t.Errorf("%d direct replicas for %d keys and %d pointers are left", nodes, keys, s.store.Len())
	}
}
