package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// Bounds for the time after a fifth of the nodes has crashed at once: the share of answers that
// name a living server, in each window of five seconds. A first answer may come from a node that
// knows only dead servers. Wanted: 0.99 from the first window on.
const (
	livingAfterKillToday         = 0.93
	livingMeasuredAfterKillToday = 0.99 // over all windows
)

// TestObjectsOutliveAMassKill searches for objects that have a living server. No server publishes
// again within the time of the test.
func TestObjectsOutliveAMassKill(t *testing.T) {
	t.Parallel()
	for seed := range runs(2) {
		c := small(sizetest.Of(60, 120, 400))
		c.Seed, c.Fast, c.Transport, c.Loss = seed, true, "datagram", 0.02
		c.LookupEvery, c.PublishEvery, c.LocateEvery = 0, 0, sizetest.Of[time.Duration](25_000, 12_500, 3_750)*time.Microsecond
		c.Objects, c.Duration, c.Kill = sizetest.Of(80, 200, 400), 25*time.Second, Moments{{0.2, 5 * time.Second}}
		r := played(t, c)
		for _, w := range r.Timeline {
			t.Logf("from %v s: %.2f %% of %d", w.FromS, 100*w.LivingRatio, w.Asks)
			if w.Asks < int(2*time.Second/c.LocateEvery) || w.LivingRatio < livingAfterKillToday || w.FromS < 5 && w.LivingRatio < 0.99 {
				t.Errorf("%+v", w)
			}
		}
		l := r.Locates
		t.Logf("measured answers: %.2f %%; %d wrongly absent", 100*l.LivingMeasuredRatio, l.WrongAbsent)
		if l.LivingMeasuredRatio < livingMeasuredAfterKillToday || l.WrongAbsent > 0 {
			t.Errorf("%+v", l)
		}
	}
}

// livingInChurnToday is the share of answers that name a living server, with sessions of ten
// minutes. Wanted: 0.999.
const livingInChurnToday = 0.98

// TestObjectsAreFoundInChurn has sessions with a median of ten minutes.
func TestObjectsAreFoundInChurn(t *testing.T) {
	t.Parallel()
	c := small(sizetest.Of(30, 70, 200))
	c.Fast, c.Check, c.SessionMedian, c.Duration = true, true, 10*time.Minute, 3*time.Minute
	c.LookupEvery, c.PublishEvery, c.LocateEvery = 0, time.Second, sizetest.Of[time.Duration](60, 20, 20)*time.Millisecond
	r := played(t, c)
	l := r.Locates
	t.Logf("%.3f %% found, %.3f %% name a server that lives, %.3f %% of the measured; %d wrongly absent", 100*l.FoundRatio,
		100*l.LivingRatio, 100*l.LivingMeasuredRatio, l.WrongAbsent)
	if l.Total < int(c.Duration/c.LocateEvery)*8/9 || l.LivingRatio < livingInChurnToday || l.WrongAbsent > 0 || r.Oracles[historic] > 0 {
		t.Errorf("%+v, %v", l, r.Oracles)
	}
}

// TestTablesAreRightUnderChurn has sessions of ten minutes, and tables so full that nodes refuse
// links. No slot stays empty, and no dead node stays in a leaf set, for longer than repair may
// take.
func TestTablesAreRightUnderChurn(t *testing.T) {
	t.Parallel()
	c := Default()
	c.RTTMatrix, c.Seed, c.Nodes, c.Transport, c.Loss = planetLab(t), 2, sizetest.Of(40, 120, 400), "datagram", 0.02
	c.Fast, c.Check, c.SessionMedian, c.Warmup, c.Duration = true, true, 10*time.Minute, time.Minute, 4*time.Minute
	c.Objects, c.PublishEvery, c.LocateEvery, c.LookupEvery = 0, 0, 0, 200*time.Millisecond
	for oracle, found := range played(t, c).Oracles {
		if found > 0 {
			t.Errorf("%d violations of %s", found, oracle)
		}
	}
}
