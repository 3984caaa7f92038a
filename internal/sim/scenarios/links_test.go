package scenarios_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// On the Internet, 2.3 % of host pairs cannot reach each other directly. A node that cannot reach a
// root must not consider itself the root.
func TestLookupWithNontransitiveNetwork(t *testing.T) {
	t.Parallel()
	c := small(sizetest.Of(40, 80, 200))
	c.Warm, c.Fast, c.Check, c.Nontransitive = "never", true, true, 0.023
	c.Objects, c.LocateEvery, c.PublishEvery, c.LookupEvery = 0, 0, 0, 20*time.Millisecond
	c.Duration = sizetest.Of(20*time.Second, time.Minute, time.Minute)
	r := played(t, c)
	if l := r.Lookups; l.CompletedRatio < 1 || l.TrueRatio < 0.999 || l.ConsistentRatio < 0.999 {
		t.Errorf("%+v", l)
	}
	for oracle, n := range r.Oracles {
		if n > 0 {
			t.Errorf("%s: %d violations: %s", oracle, n, r.Violations)
		}
	}
}

// After 5 s, 1 % of the links lose all packets in one direction, while their connections stay open.
// Lookups must route around them. Few neighbors may be dropped twice within a minute, and none that
// was readmitted in between.
func TestLookupWithOneWayLoss(t *testing.T) {
	t.Parallel()
	deaths, flaps := 0, 0
	for seed := range sizetest.Of[uint64](1, 2, 9) {
		c := small(sizetest.Of(40, 80, 200))
		c.Seed, c.Warm, c.Fast, c.Transport, c.Loss = seed, "never", true, "datagram", 0.02
		c.OneWay = sim.Spans{{Share: 0.01, From: 5 * time.Second, To: 4 * time.Minute}}
		c.Objects, c.LocateEvery, c.PublishEvery, c.LookupEvery = 0, 0, 0, 50*time.Millisecond
		c.Duration = 2 * time.Minute
		r := played(t, c)
		if l := r.Lookups; l.Total < int(c.Duration/c.LookupEvery)*8 || l.TrueRatio < 0.9999 || l.ConsistentRatio < 0.9999 || l.CompletedRatio < 0.999 {
			t.Errorf("%d lookups, of which %v completed, %v true, %v consistent", l.Total, l.CompletedRatio, l.TrueRatio, l.ConsistentRatio)
		}
		if d := r.Detector; d.WellDeaths < 10 || d.Relapses > 0 {
			t.Errorf("%d live neighbors declared dead, %d readmitted and dropped again within a minute", d.WellDeaths, d.Relapses)
		}
		deaths += r.Detector.WellDeaths
		flaps += r.Detector.Flaps
	}
	if sizetest.Long() && 10*flaps > deaths { // the bound is statistical, so it needs all seeds
		t.Errorf("%d live neighbors declared dead, %d twice within a minute", deaths, flaps)
	}
}
