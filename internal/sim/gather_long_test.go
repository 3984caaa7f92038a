//go:build long

package sim

import (
	"math"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// TestGatherSampleIsUniformAfterChurn replaces half of the nodes, and starts sampling as soon as
// the new ones have joined. The samples must pass a chi-square test for uniformity at the 1 %
// level.
func TestGatherSampleIsUniformAfterChurn(t *testing.T) {
	t.Parallel()
	const sampled = 200
	c := small(1000)
	c.Objects, c.LookupEvery, c.LocateEvery, c.PublishEvery, c.Fast = 0, 0, 0, 0, true
	r := started(t, c)
	r.onShare(0.5, r.crash)
	for range c.Nodes / 2 {
		r.newcomer()
		r.world.Run(20 * time.Millisecond)
	}
	for len(r.people.active) < c.Nodes {
		r.world.Run(100 * time.Millisecond)
	}
	r.census(t, sampled)
	drawn := make(map[string]int)
	const draws = 100_000
	for range draws / sampled {
		_, all, _ := r.askAll(t, r.people.random())
		for _, name := range all.Sample.Values() {
			drawn[name]++
		}
	}
	square, mean := 0.0, float64(draws)/float64(c.Nodes)
	for _, m := range r.people.active {
		off := float64(drawn[m.host.ID().Short()]) - mean
		square += off * off / mean
		delete(drawn, m.host.ID().Short())
	}
	free := float64(c.Nodes - 1)
	limit := free * math.Pow(1-2/(9*free)+2.326*math.Sqrt(2/(9*free)), 3) // 99 % quantile (Wilson–Hilferty)
	t.Logf("%d draws from %d nodes: chi-square is %.0f, at most %.0f", draws, c.Nodes, square, limit)
	if square > limit || len(drawn) > 0 {
		t.Errorf("chi-square %.0f, want at most %.0f; sampled non-members: %v", square, limit, drawn)
	}
}

// TestGatherUnderChurn uses ten-minute sessions. A node may be missing from the result only if its
// subtree is reported as unanswered, or if it joined or left during the query.
func TestGatherUnderChurn(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(1, 2), gatherInChurn)
}

func gatherInChurn(t *testing.T, seed uint64) {
	c := small(1000)
	c.Seed = seed
	c.Objects, c.LookupEvery, c.LocateEvery, c.PublishEvery = 0, 0, 0, 0
	c.Fast, c.SessionMedian, c.Warmup = true, 10*time.Minute, time.Minute
	r := started(t, c)
	r.warmUp()
	r.census(t, 200)
	outcome := r.world.Hooks.Outcome
	respond, responders := r.world.Hooks.Upcall, map[*world.Host]bool{}
	r.world.Hooks.Upcall = func(h *world.Host, u *env.Upcall) *env.HandlerReply {
		if u.Merge == nil {
			responders[h] = true
		}
		return respond(h, u)
	}
	live, counted, unnamed := 0, 0, 0
	for range 40 {
		clear(responders)
		before := len(r.people.active)
		o, all, took := r.askAll(t, r.people.random())
		if o == nil {
			continue
		}
		if all.Numbers.Count != o.Spread.Handled || all.Numbers.Count > len(responders) {
			t.Errorf("%d answers from %d nodes, %+v", all.Numbers.Count, len(responders), o.Spread)
		}
		live, counted = live+before, counted+all.Numbers.Count
		if len(o.Unanswered) == 0 && all.Numbers.Count < before*98/100 {
			unnamed++
		}
		t.Logf("%d of %d in %v, without %d parts", all.Numbers.Count, before, took, len(o.Unanswered))
		r.world.Hooks.Outcome = outcome
		r.world.Run(3 * time.Second)
	}
	t.Logf("%.2f %% counted", 100*float64(counted)/float64(live))
	if 100*counted < 99*live || unnamed > 0 {
		t.Errorf("%d of %d counted; %d times many were missing, and no part was named", counted, live, unnamed)
	}
}
