//go:build !invariants

// These tests empty slots directly. With -tags invariants, a node would panic at the first false
// hole.

package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// forget empties the slots of m's neighbor map that a route to key could use. It reports whether m
// now considers itself the root of key.
func forget(m *member, key idspace.ID) bool {
	tables := m.host.Node().Tables()
	level := idspace.Hex.CommonPrefix(tables.Self, key)
	for d := idspace.Hex.Digit(key, level); d != idspace.Hex.Digit(tables.Self, level); d = (d + 1) & 15 {
		for len(tables.Map.Slot(level, d)) > 0 {
			tables.Map.Remove(tables.Map.Slot(level, d)[0].ID)
		}
	}
	return tables.Next(key, surrogate.Skip{}).Rule == wire.Rule_RULE_ROOT
}

// across returns m's identifier with the first digit changed to the far side of the ring.
func across(m *member) idspace.ID {
	self := m.host.ID()
	return idspace.Hex.WithDigit(self, 0, (idspace.Hex.Digit(self, 0)+7)&15)
}

// askOverHoles creates false holes at many nodes. Each node that would wrongly consider itself the
// root then looks up a key in its hole, all at the same time. Messages for which lose returns true
// are dropped.
func askOverHoles(t *testing.T, lose func(wire.Message) bool) stats {
	c := small(200)
	c.Objects, c.LookupEvery, c.Duration = 0, time.Hour, 20*time.Second
	r := started(t, c)
	r.world.Hooks.Lose = func(_, _ *world.Host, m wire.Message) bool { return lose(m) }
	var before stats
	r.world.After(time.Second, func() {
		before = *r.stats
		for _, m := range r.people.active {
			r.askOverHole(m, across(m))
		}
	})
	r.warmUp()
	r.measure()
	s := *r.stats
	s.lookups.Asked, s.lookups.Completed, s.lookups.Right = s.lookups.Asked-before.lookups.Asked, s.lookups.Completed-before.lookups.Completed, s.lookups.Right-before.lookups.Right
	if s.lookups.Asked < 50 {
		t.Fatalf("only %d false holes would make a wrong root", s.lookups.Asked)
	}
	return s
}

func (r *run) askOverHole(m *member, key idspace.ID) {
	if !forget(m, key) {
		return
	}
	l := &lookup{run: r, from: m, started: r.world.Now(), group: &group{key: key, stats: r.stats, window: r.window(), pending: 1}}
	r.stats.lookups.Asked++
	r.ask(m, l, func(call env.Call) env.Local {
		return &env.SendRequest{Call: call, Key: key, App: app, Payload: payload(call), Deadline: r.world.Now().Add(deadline)}
	})
}

func TestHoleCheckPreventsWrongRoot(t *testing.T) {
	t.Parallel()
	s := askOverHoles(t, func(wire.Message) bool { return false })
	t.Logf("%d asked, %d answered, %d by the root", s.lookups.Asked, s.lookups.Completed, s.lookups.Right)
	if s.lookups.Completed != s.lookups.Asked || s.lookups.Right != s.lookups.Asked {
		t.Errorf("%d of %d lookups were answered, %d by the root", s.lookups.Completed, s.lookups.Asked, s.lookups.Right)
	}
}

// A hole check queries two witnesses. If neither responds, the node must not act as root.
func TestHoleCheckWithUnresponsiveWitnesses(t *testing.T) {
	t.Parallel()
	s := askOverHoles(t, func(m wire.Message) bool { return m.Kind() == wire.KindWitnessReply })
	t.Logf("%d asked, %d answered, %d by the root", s.lookups.Asked, s.lookups.Completed, s.lookups.Right)
	if s.lookups.Right != s.lookups.Completed {
		t.Errorf("%d of %d answers are wrong", s.lookups.Completed-s.lookups.Right, s.lookups.Completed)
	}
}

// A converged overlay needs almost no hole checks: nearly every empty slot is within the range that
// the leaf set covers, or has been verified before.
func TestHoleChecksAreRareWhenConverged(t *testing.T) {
	t.Parallel()
	for _, warm := range []string{"always", "never"} {
		c := small(sizetest.Of(30, 60, 200))
		c.Warm, c.Duration = warm, sizetest.Of(30*time.Second, time.Minute, time.Minute)
		r := played(t, c)
		kinds := r.Traffic.ByKind
		t.Logf("warm %s: %.3f B/s of %.0f per node", warm, kinds["witness"]+kinds["witness-reply"], r.Traffic.BytesPerNodeS)
		if bytes := kinds["witness"] + kinds["witness-reply"]; bytes > 0.5 {
			t.Errorf("warm %s: witnesses take %.2f B/s per node", warm, bytes)
		}
		if r.Lookups.TrueRatio != 1 || r.Lookups.CompletedRatio != 1 {
			t.Errorf("warm %s: lookups %+v", warm, r.Lookups)
		}
	}
}
