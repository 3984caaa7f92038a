//go:build !invariants

// These tests corrupt routing tables directly. With -tags invariants, a node would panic at the
// first fault.

package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// again calls do at regular intervals until the run is over.
func (r *run) again(every time.Duration, do func()) {
	do()
	r.world.After(every, func() {
		if r.loading {
			r.again(every, do)
		}
	})
}

// TestOraclesCatchFaults injects one fault per case. The expected oracles must report it, and the
// report must include the command that reproduces the run.
func TestOraclesCatchFaults(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		fault   string
		nodes   int
		caught  []string
		run     time.Duration
		arrange func(*run)
	}{
		{"next hop ignores level 1", sizetest.Of(100, 250, 250), []string{oneRoot, falseHole}, 8 * time.Second, ignoreLevelOne},
		{"a dead node is revived by gossip", 40, []string{ring}, 70 * time.Second, reviveTheDead},
		{"second-hand death reports are trusted", 40, []string{locatable, wrongAbsent}, 20 * time.Second, hideAllPointers},
		{"a pointer never expires", 40, []string{outlived}, 2 * time.Minute, neverExpire},
		{"a slot holds a node of another digit", 40, []string{shrink}, 20 * time.Second, misfile},
		{"a request leaves a timer behind", 40, []string{bounded}, 20 * time.Second, leakTimers},
	} {
		t.Run(c.fault, func(t *testing.T) {
			cfg := small(c.nodes)
			cfg.Check, cfg.Duration = true, c.run
			r := started(t, cfg)
			r.publishAll()
			r.world.After(time.Second, func() { c.arrange(r) })
			r.warmUp()
			caught := func() bool {
				return !slices.ContainsFunc(c.caught, func(oracle string) bool { return r.audit.counts[oracle] == 0 })
			}
			if err := r.world.Until(c.run, time.Second, caught); err != nil {
				t.Errorf("want violations of %v, got %v: %v", c.caught, r.audit.counts, err)
			}
			text := strings.Join(r.audit.texts, "\n")
			for _, want := range append(c.caught, "again with: tapestry sim", " at ") {
				if !strings.Contains(text, want) {
					t.Errorf("%q is missing from the report:\n%s", want, text)
				}
			}
		})
	}
}

func ignoreLevelOne(r *run) {
	r.world.Hooks.Stepped = func(h *world.Host) {
		if h.Down() {
			return
		}
		table := h.Node().Tables().Map
		for _, nb := range table.Row(1) {
			table.Remove(nb.ID)
		}
	}
}

func reviveTheDead(r *run) {
	dead := r.people.active[3].host
	r.crash(of(dead))
	r.again(100*time.Millisecond, func() {
		for _, m := range r.people.active {
			m.host.Node().Tables().Leaves.Insert(dead.ID())
		}
	})
}

func hideAllPointers(r *run) {
	r.again(50*time.Millisecond, func() {
		for _, m := range r.people.active {
			for _, server := range r.people.ring {
				m.host.Node().Pointers().HidePointers(server, r.world.Now())
			}
		}
	})
}

func neverExpire(r *run) {
	r.world.Hooks.Mute = func(_ *world.Host, k env.TimerKey) bool { return k.Machine == env.Placement }
}

// misfile overwrites all level 0 entries of one node's neighbor map with the same neighbor.
func misfile(r *run) {
	table := r.people.active[0].host.Node().Tables().Map
	other := table.Row(0)[0].ID
	for d := range idspace.Digit(idspace.Hex.Radix()) {
		for i := range table.Slot(0, d) {
			table.Slot(0, d)[i].ID = other
		}
	}
}

func leakTimers(r *run) {
	h := r.people.active[5].host
	for i := range uint64(maxTimers + 1) {
		h.SetTimer(env.TimerKey{Machine: env.Locate, What: 99, N: i}, time.Hour)
	}
}
