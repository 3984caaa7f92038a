package membership

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// meet has the village know some nodes and have them in its leaf set, as far as there is room.
func (v *village) meet(count int) (ids []idspace.ID) {
	for i := range count {
		name := fmt.Sprint("n", i)
		v.member.OnHello(v, v.ID(name), &wire.Hello{Record: envtest.Node(name, 1)})
		v.member.tables.Leaves.Insert(v.ID(name))
		ids = append(ids, v.ID(name))
	}
	return ids
}

// TestSpacingTellsHowManyNodesThereAre: exactly if the leaf set has all of them, else by how near
// its members are.
func TestSpacingTellsHowManyNodesThereAre(t *testing.T) {
	for others := range 400 {
		v := newVillage(t, 8, 3)
		v.meet(others)
		size, want := math.Pow(2, 64)/v.member.Spacing(), float64(others+1)
		if others < 16 && math.Abs(size-want) > 0.001 || size < want/2.5 || size > want*2.5 {
			t.Errorf("%d nodes seem to be %.2f", others+1, size)
		}
	}
}

// TestAClientCountsWhomItKnows: it has no leaf set.
func TestAClientCountsWhomItKnows(t *testing.T) {
	v := newVillage(t, 8, 3)
	for _, id := range v.meet(50) {
		v.member.tables.Leaves.Remove(id)
	}
	v.member.tables.Phase = surrogate.Client
	if size := math.Pow(2, 64) / v.member.Spacing(); math.Abs(size-50) > 0.001 {
		t.Errorf("50 members seem to be %.2f", size)
	}
}

// TestNearestSkipsWhoIsNoMember: clients, nodes that were found dead, and this node until it has
// joined.
func TestNearestSkipsWhoIsNoMember(t *testing.T) {
	v := newVillage(t, 4, 3)
	ids := v.meet(10)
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

// TestLearnSkipsTheDead: whoever was found dead is not asked again because others name it.
func TestLearnSkipsTheDead(t *testing.T) {
	v := newVillage(t, 4, 3)
	ids := v.meet(3)
	v.member.known.markGone(ids[1], v.Now().Add(time.Minute))
	named := []*wire.SignedRecord{envtest.Node("n0", 1), envtest.Node("n1", 1), envtest.Node("new", 1)}
	got := v.member.Learn(v, named)
	if !slices.Equal(got, []idspace.ID{ids[0], v.ID("new")}) {
		t.Errorf("learned of %s", v.List(got))
	}
}

// TestDoubts: a node is hardly the root of a key if this one knows a nearer member, or if it is
// farther from the key than a root can be.
func TestDoubts(t *testing.T) {
	v := newVillage(t, 8, 3)
	v.meet(200)
	key := v.ID("key")
	near := v.member.Nearest(key, 200)
	if v.member.Doubts(v, near[0], key) {
		t.Error("the nearest of all is doubted")
	}
	if !v.member.Doubts(v, near[1], key) {
		t.Error("the second is not doubted")
	}
	v.member.OnDown(v, &env.Down{Peer: near[0], Why: env.Dead})
	if v.member.Doubts(v, near[1], key) {
		t.Error("the second is doubted though the first is dead")
	}
	if !v.member.Doubts(v, idspace.ID{}, key) {
		t.Error("nobody is not doubted")
	}
}
