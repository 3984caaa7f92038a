package membership

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// sampleInOrder creates a member and gives it the records of the numbered test nodes, in the given
// order. It returns the member and the sampled peers that the member chose for level 0.
func sampleInOrder(t *testing.T, order []int) (*fixture, []idspace.ID) {
	v := newFixture(t, 4, 3)
	for _, i := range order {
		v.member.candidates.learn(v, []*wire.SignedRecord{RecordOf(string(rune('a' + i)))})
	}
	return v, v.member.sampler.sampledAt(v, 0)
}

// The choice of sampled peers depends neither on the order in which a member learns of nodes, nor
// on how often it hears of each.
func TestSamplingIgnoresReportOrderAndFrequency(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	v, want := sampleInOrder(t, rng.Perm(300))
	if len(want) != 15 && len(want) != 16 {
		t.Errorf("%d sampled peers for 16 slots", len(want))
	}
	for range 20 {
		if _, got := sampleInOrder(t, append(rng.Perm(300), 7, 7, 7, 7, 8, 8, 8)); !slices.Equal(got, want) {
			t.Errorf("sampled peers = %s, want %s", v.List(got), v.List(want))
		}
	}
}

// A dead sampled peer is no longer listed in Row messages, and another node can be sampled in its
// place.
func TestSamplingDropsDeadPeers(t *testing.T) {
	v, sampled := sampleInOrder(t, rand.New(rand.NewPCG(1, 1)).Perm(300))
	v.member.known.markGone(sampled[0], v.Now().Add(time.Minute))
	if slices.Contains(v.member.sampler.sampledAt(v, 0), sampled[0]) {
		t.Error("a dead sampled peer is still advertised")
	}
	if !v.member.sampler.wouldSample(sampled[0]) {
		t.Error("the slot is not open to a new sampled peer")
	}
}

// Sampled peers are never evicted from the directory, and each slot has at most one.
func TestSampledPeersSurviveEviction(t *testing.T) {
	v, sampled := sampleInOrder(t, rand.New(rand.NewPCG(1, 1)).Perm(3000))
	kept := 0
	for _, p := range v.member.known.order {
		if p.sampled {
			kept++
		}
	}
	inSlots := len(slices.DeleteFunc(slices.Concat(v.member.sampler.slots[:]...), func(p *knownNode) bool { return p == nil }))
	if kept != inSlots || kept > 16*sampledLevels || len(v.member.known.order) > v.member.cfg.Known+kept {
		t.Errorf("%d nodes marked as sampled, %d in slots, %d in the directory", kept, inSlots, len(v.member.known.order))
	}
	for _, id := range sampled {
		if v.member.known.find(id) == nil {
			t.Errorf("sampled peer %s was evicted", v.Of(id))
		}
	}
}

// A sampled peer that is also a neighbor needs no liveness probes and is never discarded as
// unresponsive, because heartbeat monitors it.
func TestSampledNeighborsNeverExpire(t *testing.T) {
	v, sampled := sampleInOrder(t, rand.New(rand.NewPCG(1, 1)).Perm(300))
	v.member.tables.Leaves.Insert(sampled[0])
	for range 3 {
		v.Advance(minRecheckInterval+time.Second, func(env.TimerKey) {})
		if silent := v.member.sampler.stale(v); len(silent) == 0 || slices.Contains(silent, v.member.known.find(sampled[0])) {
			t.Errorf("%d stale peers; want some, and not the neighbor", len(silent))
		}
	}
	if got := v.member.sampler.sampledAt(v, 0); !slices.Equal(got, sampled[:1]) {
		t.Errorf("remaining sampled peers = %s, want %s", v.List(got), v.List(sampled[:1]))
	}
}

// Sampled peers that are due for a liveness probe take priority over random exploration probes. If
// all of them are in backoff, a random node must be probed instead.
func TestSampledPeersDoNotBlockExploration(t *testing.T) {
	v, sampled := sampleInOrder(t, rand.New(rand.NewPCG(1, 1)).Perm(300))
	v.Advance(minRecheckInterval+time.Second, func(env.TimerKey) {})
	for _, p := range v.member.sampler.stale(v) {
		v.member.known.ignoreUntil(p.id, v.Now().Add(time.Minute))
	}
	clear(v.member.candidates.probing)
	v.member.explorer.exploreKnown(v)
	if len(v.member.candidates.probing) != 1 {
		t.Errorf("%d probes with %d sampled peers in backoff, want 1", len(v.member.candidates.probing), len(sampled))
	}
}

// A sampled peer that becomes a client is no longer listed in Row messages.
func TestSamplingDropsClients(t *testing.T) {
	v, sampled := sampleInOrder(t, rand.New(rand.NewPCG(1, 1)).Perm(300))
	v.member.known.find(sampled[0]).client = true
	if !v.member.sampler.wouldSample(sampled[0]) {
		t.Error("the slot is not open to a new sampled peer")
	}
	if slices.Contains(v.member.sampler.sampledAt(v, 0), sampled[0]) {
		t.Error("a client is still advertised")
	}
}

// Under low churn, sampled peers are probed only hourly, because each probe costs a handshake.
func TestSampledPeersRarelyProbedUnderLowChurn(t *testing.T) {
	v, sampled := sampleInOrder(t, rand.New(rand.NewPCG(1, 1)).Perm(300))
	v.links.SetLongLifetime(24 * time.Hour)
	v.Advance(maxRecheckInterval-time.Second, func(env.TimerKey) {})
	if n := len(v.member.sampler.stale(v)); n > 0 {
		t.Errorf("%d sampled peers are stale within an hour, want 0", n)
	}
	v.Advance(2*time.Second, func(env.TimerKey) {})
	if n := len(v.member.sampler.stale(v)); n < len(sampled) || len(v.member.sampler.sampledAt(v, 0)) != len(sampled) {
		t.Errorf("after an hour %d peers are stale; want all %d stale and still sampled", n, len(sampled))
	}
}

func TestSampledPeersProbedBeforeExpiry(t *testing.T) {
	v, sampled := sampleInOrder(t, rand.New(rand.NewPCG(1, 1)).Perm(300))
	v.links.SetLongLifetime(24 * time.Hour)
	v.Advance(50*time.Minute, func(env.TimerKey) {})
	if len(v.member.sampler.stale(v)) > 0 {
		t.Error("sampled peers are stale within an hour")
	}
	v.links.SetLongLifetime(time.Hour) // churn rises, so the recheck interval shrinks
	if n := len(v.member.sampler.sampledAt(v, 0)); n != len(sampled) || len(v.member.sampler.stale(v)) < n {
		t.Errorf("%d of %d sampled peers remain; want all, due for a probe", n, len(sampled))
	}
	v.Advance(21*time.Minute, func(env.TimerKey) {})
	if n := len(v.member.sampler.sampledAt(v, 0)); n > 0 {
		t.Errorf("%d unresponsive sampled peers remain, want 0", n)
	}
}

// While the map is unchanged, the interval between exploration probes grows from 20 s to 10 min.
func TestExplorationBacksOffWhileMapIsStable(t *testing.T) {
	v, _ := sampleInOrder(t, nil)
	v.member.neighbors.changed[rowList] = v.Now()
	count := 0
	for range 360 {
		v.Advance(10*time.Second, func(env.TimerKey) {})
		if v.member.explorer.explorationDue(v) {
			count++
			v.member.explorer.lastExploration = v.Now()
		}
	}
	if count < 6 || count > 10 {
		t.Errorf("%d exploration probes in an hour, want 6 to 10", count)
	}
	v.member.neighbors.changed[rowList] = v.Now()
	v.Advance(20*time.Second, func(env.TimerKey) {})
	if !v.member.explorer.explorationDue(v) {
		t.Error("no exploration probe is due 20 s after a change")
	}
}

// Sampling is off under high churn, because most sampled peers would die before being used.
func TestSamplingDisabledUnderHighChurn(t *testing.T) {
	v, sampled := sampleInOrder(t, rand.New(rand.NewPCG(1, 1)).Perm(300))
	v.links.SetLifetime(2 * time.Minute)
	if named := v.member.sampler.sampledAt(v, 0); len(named) > 0 {
		t.Errorf("%s are advertised under high churn", v.List(named))
	}
	v.member.PutBack(sampled[0])
	if v.member.sampler.wouldSample(sampled[0]) {
		t.Error("a peer would be sampled under high churn")
	}
	v.links.SetLifetime(time.Hour)
	if !v.member.sampler.wouldSample(sampled[0]) {
		t.Error("no peer would be sampled under low churn")
	}
}
