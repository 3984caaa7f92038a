package membership

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// addPeers introduces count nodes to the member, offers each to its leaf set, and returns their
// IDs.
func (v *fixture) addPeers(count int) (ids []idspace.ID) {
	for i := range count {
		name := fmt.Sprint("n", i)
		v.member.OnHello(v, v.ID(name), &wire.Hello{Record: RecordOf(name)})
		v.member.tables.Leaves.Insert(v.ID(name))
		ids = append(ids, v.ID(name))
	}
	return ids
}

// The overlay size derived from Spacing is exact if the leaf set holds all nodes, and within a
// factor of 2.5 otherwise.
func TestSpacingEstimatesOverlaySize(t *testing.T) {
	for others := range 400 {
		v := newFixture(t, 8, 3)
		v.addPeers(others)
		size, want := math.Pow(2, 64)/v.member.Spacing(), float64(others+1)
		if (others < 16 && math.Abs(size-want) > 0.001) || size < want/2.5 || size > want*2.5 {
			t.Errorf("overlay of %d nodes estimated as %.2f", others+1, size)
		}
	}
}

// A client has no leaf set, so Spacing uses the number of members that it knows.
func TestSpacingOfClient(t *testing.T) {
	v := newFixture(t, 8, 3)
	for _, id := range v.addPeers(50) {
		v.member.tables.Leaves.Remove(id)
	}
	v.member.tables.Phase = surrogate.Client
	if size := math.Pow(2, 64) / v.member.Spacing(); math.Abs(size-50) > 0.001 {
		t.Errorf("overlay of 50 members estimated as %.2f", size)
	}
}

// Nearest omits clients, dead nodes, and this node itself until it has joined.
func TestNearestSkipsNonMembers(t *testing.T) {
	v := newFixture(t, 4, 3)
	ids := v.addPeers(10)
	v.member.known.markGone(ids[0], v.Now().Add(time.Minute))
	v.member.known.find(ids[1]).client = true
	if got := v.member.Nearest(ids[0], 20); len(got) != 9 {
		t.Errorf("%d of 9 members: %s", len(got), v.List(got))
	}
	near := v.member.Nearest(ids[2], 3)
	if len(near) != 3 || near[0] != ids[2] || idspace.Hex.Closer(near[2], near[1], ids[2]) {
		t.Errorf("nearest to n2: %s", v.List(near))
	}
	v.member.tables.Phase = surrogate.Idle
	if got := v.member.Nearest(ids[0], 20); len(got) != 8 {
		t.Errorf("%d of 8 members: %s", len(got), v.List(got))
	}
}

// Learn omits a node that was found dead, even if a lookup returns it.
func TestLearnSkipsDeadNodes(t *testing.T) {
	v := newFixture(t, 4, 3)
	ids := v.addPeers(3)
	v.member.known.markGone(ids[1], v.Now().Add(time.Minute))
	named := []*wire.SignedRecord{RecordOf("n0"), RecordOf("n1"), envtest.Node("new", 1)}
	got := v.member.Learn(v, named)
	if !slices.Equal(got, []idspace.ID{ids[0], v.ID("new")}) {
		t.Errorf("learned of %s", v.List(got))
	}
}

// Doubts rejects a claimed root if a closer member is known, or if the root is implausibly far from
// the key.
func TestDoubts(t *testing.T) {
	v := newFixture(t, 8, 3)
	v.addPeers(200)
	key := v.ID("key")
	near := v.member.Nearest(key, 200)
	if v.member.Doubts(v, near[0], key) {
		t.Error("Doubts(closest member) = true")
	}
	if !v.member.Doubts(v, near[1], key) {
		t.Error("Doubts(second closest member) = false")
	}
	v.member.OnDown(v, &env.Down{Peer: near[0], Why: env.Dead})
	if v.member.Doubts(v, near[1], key) {
		t.Error("Doubts(second closest member) = true after the closest died")
	}
	if !v.member.Doubts(v, idspace.ID{}, key) {
		t.Error("Doubts(zero ID) = false")
	}
}
