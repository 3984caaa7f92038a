package membership

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// drawnAfter lists the nodes that a member has drawn for the first level after it has heard of
// others in this order.
func drawnAfter(t *testing.T, order []int) (*village, []idspace.ID) {
	v := newVillage(t, 4, 3)
	for _, i := range order {
		v.member.learn(v, []*wire.SignedRecord{envtest.Node(string(rune('a'+i)), 1)})
	}
	return v, v.member.drawnFor(v, 0)
}

// TestNobodyIsDrawnForBeingNamedOften: who is drawn depends neither on the order in which nodes are
// named nor on how often.
func TestNobodyIsDrawnForBeingNamedOften(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	v, want := drawnAfter(t, rng.Perm(300))
	if len(want) != 15 && len(want) != 16 {
		t.Errorf("%d drawn for 16 slots", len(want))
	}
	for range 20 {
		if _, got := drawnAfter(t, append(rng.Perm(300), 7, 7, 7, 7, 8, 8, 8)); !slices.Equal(got, want) {
			t.Errorf("drawn: %s, want %s", v.List(got), v.List(want))
		}
	}
}

// TestTheDeadAreNotNamedAsDrawn, and make room for others.
func TestTheDeadAreNotNamedAsDrawn(t *testing.T) {
	v, drawn := drawnAfter(t, rand.New(rand.NewPCG(1, 1)).Perm(300))
	v.member.known.markGone(drawn[0], v.Now().Add(time.Minute))
	if slices.Contains(v.member.drawnFor(v, 0), drawn[0]) {
		t.Error("a dead node is named")
	}
	if !v.member.wouldDraw(drawn[0]) {
		t.Error("nobody can take its place")
	}
}

// TestDrawnNodesAreRemembered however many others are named, and at most one for each slot.
func TestDrawnNodesAreRemembered(t *testing.T) {
	v, drawn := drawnAfter(t, rand.New(rand.NewPCG(1, 1)).Perm(3000))
	kept := 0
	for _, p := range v.member.known.order {
		if p.drawn {
			kept++
		}
	}
	inSlots := len(slices.DeleteFunc(slices.Concat(v.member.drawn[:]...), func(p *knownNode) bool { return p == nil }))
	if kept != inSlots || kept > 16*drawnLevels || len(v.member.known.order) > v.member.cfg.Known+kept {
		t.Errorf("%d are marked as drawn, %d are drawn, %d are known", kept, inSlots, len(v.member.known.order))
	}
	for _, id := range drawn {
		if v.member.known.find(id) == nil {
			t.Errorf("%s was drawn and forgotten", v.Of(id))
		}
	}
}

// TestDrawnNeighborsStay: a node in the tables is heard, though nobody measures it.
func TestDrawnNeighborsStay(t *testing.T) {
	v, drawn := drawnAfter(t, rand.New(rand.NewPCG(1, 1)).Perm(300))
	v.member.tables.Leaves.Insert(drawn[0])
	for range 3 {
		v.Advance(drawnCheck+time.Second, func(env.TimerKey) {})
		if silent := v.member.silentDrawn(v); len(silent) == 0 || slices.Contains(silent, v.member.known.find(drawn[0])) {
			t.Errorf("%d are silent, or a neighbor is", len(silent))
		}
	}
	if got := v.member.drawnFor(v, 0); !slices.Equal(got, drawn[:1]) {
		t.Errorf("still drawn: %s, want %s", v.List(got), v.List(drawn[:1]))
	}
}

// TestDrawnNodesDoNotKeepOthersFromBeingMeasured while none of them can be measured.
func TestDrawnNodesDoNotKeepOthersFromBeingMeasured(t *testing.T) {
	v, drawn := drawnAfter(t, rand.New(rand.NewPCG(1, 1)).Perm(300))
	v.Advance(drawnCheck+time.Second, func(env.TimerKey) {})
	for _, p := range v.member.silentDrawn(v) {
		v.member.known.ignoreUntil(p.id, v.Now().Add(time.Minute))
	}
	clear(v.member.gate.probing)
	v.member.sampleKnown(v)
	if len(v.member.gate.probing) != 1 {
		t.Errorf("%d are measured, %d drawn ones cannot be", len(v.member.gate.probing), len(drawn))
	}
}

// TestClientsAreNotNamedAsDrawn: a member may become a client after it was drawn.
func TestClientsAreNotNamedAsDrawn(t *testing.T) {
	v, drawn := drawnAfter(t, rand.New(rand.NewPCG(1, 1)).Perm(300))
	v.member.known.find(drawn[0]).client = true
	if !v.member.wouldDraw(drawn[0]) {
		t.Error("nobody can take its place")
	}
	if slices.Contains(v.member.drawnFor(v, 0), drawn[0]) {
		t.Error("a client is named")
	}
}

// TestDrawnNodesAreMeasuredRarelyWhereFewDie, since each measurement costs a handshake.
func TestDrawnNodesAreMeasuredRarelyWhereFewDie(t *testing.T) {
	v, drawn := drawnAfter(t, rand.New(rand.NewPCG(1, 1)).Perm(300))
	v.links.SetLongLifetime(24 * time.Hour)
	v.Advance(longestCheck-time.Second, func(env.TimerKey) {})
	if n := len(v.member.silentDrawn(v)); n > 0 {
		t.Errorf("%d are measured within an hour", n)
	}
	v.Advance(2*time.Second, func(env.TimerKey) {})
	if n := len(v.member.silentDrawn(v)); n < len(drawn) || len(v.member.drawnFor(v, 0)) != len(drawn) {
		t.Errorf("after an hour %d are measured, and not all %d are still drawn", n, len(drawn))
	}
}

func TestDrawnNodesAreMeasuredBeforeTheyAreForgotten(t *testing.T) {
	v, drawn := drawnAfter(t, rand.New(rand.NewPCG(1, 1)).Perm(300))
	v.links.SetLongLifetime(24 * time.Hour)
	if v.Advance(50*time.Minute, func(env.TimerKey) {}); len(v.member.silentDrawn(v)) > 0 {
		t.Error("some are measured within an hour")
	}
	v.links.SetLongLifetime(time.Hour) // some neighbors have died
	if n := len(v.member.drawnFor(v, 0)); n != len(drawn) || len(v.member.silentDrawn(v)) < n {
		t.Errorf("%d of %d are left", n, len(drawn))
	}
	v.Advance(21*time.Minute, func(env.TimerKey) {})
	if n := len(v.member.drawnFor(v, 0)); n > 0 {
		t.Errorf("%d that nobody could measure are left", n)
	}
}

// TestAMapThatStaysIsSampledRarely: the time between two samples grows from 20 s to 10 min.
func TestAMapThatStaysIsSampledRarely(t *testing.T) {
	v, _ := drawnAfter(t, nil)
	v.member.exchanges[rowList].changed = v.Now()
	count := 0
	for range 360 {
		if v.Advance(10*time.Second, func(env.TimerKey) {}); v.member.sampleDue(v) {
			count++
			v.member.lastSample = v.Now()
		}
	}
	if count < 6 || count > 10 {
		t.Errorf("%d samples in an hour", count)
	}
	v.member.exchanges[rowList].changed = v.Now()
	if v.Advance(20*time.Second, func(env.TimerKey) {}); !v.member.sampleDue(v) {
		t.Error("none is due soon after a change")
	}
}

// TestNobodyIsDrawnWhereNodesLiveForMinutes: most would be dead before anybody asks them.
func TestNobodyIsDrawnWhereNodesLiveForMinutes(t *testing.T) {
	v, drawn := drawnAfter(t, rand.New(rand.NewPCG(1, 1)).Perm(300))
	v.links.SetLifetime(2 * time.Minute)
	if named := v.member.drawnFor(v, 0); len(named) > 0 {
		t.Errorf("%s are named to others", v.List(named))
	}
	v.member.PutBack(drawn[0])
	if v.member.wouldDraw(drawn[0]) {
		t.Error("another node would be drawn")
	}
	v.links.SetLifetime(time.Hour)
	if !v.member.wouldDraw(drawn[0]) {
		t.Error("nobody is drawn where nodes live long")
	}
}
