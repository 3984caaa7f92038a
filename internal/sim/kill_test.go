//go:build long

package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// Lower bounds on the fraction of lookup results that include a live server, after a fifth of the
// nodes has crashed. The first bound applies to each five-second window; it is low because a first
// response may come from a node that knows only dead servers. The goal is 0.99 in every window.
const (
	minLiveAfterKill     = 0.93
	minMeasuredAfterKill = 0.99 // measured mode, over all windows
)

// TestMassKillKeepsObjectsLocatable looks up objects that still have a live server. The test ends
// before any server republishes.
func TestMassKillKeepsObjectsLocatable(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(0, 3), func(t *testing.T, seed uint64) {
		c := small(400)
		c.Seed, c.Fast, c.Transport, c.Loss = seed, true, "datagram", 0.02
		c.LookupEvery, c.PublishEvery, c.LocateEvery = 0, 0, 3750*time.Microsecond
		c.Objects, c.Duration, c.Kill = 400, 25*time.Second, Moments{{0.2, 5 * time.Second}}
		r := played(t, c)
		for _, w := range r.Timeline {
			t.Logf("from %v s: %.2f %% of %d", w.FromS, 100*w.LivingRatio, w.Asks)
			if w.Asks < int(2*time.Second/c.LocateEvery) || w.LivingRatio < minLiveAfterKill || (w.FromS < 5 && w.LivingRatio < 0.99) {
				t.Errorf("%+v", w)
			}
		}
		l := r.Locates
		t.Logf("measured answers: %.2f %%; %d wrongly absent", 100*l.LivingMeasuredRatio, l.WrongAbsent)
		if l.LivingMeasuredRatio < minMeasuredAfterKill || l.WrongAbsent > 0 {
			t.Errorf("%+v", l)
		}
	})
}

// minLiveInChurn is the lower bound on the fraction of lookup results that include a live server,
// with ten-minute sessions. The goal is 0.999.
const minLiveInChurn = 0.98

// TestObjectsAreFoundInChurn has sessions with a median of ten minutes.
func TestObjectsAreFoundInChurn(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(1, 3), objectsInChurn)
}

func objectsInChurn(t *testing.T, seed uint64) {
	c := small(200)
	c.Seed = seed
	c.Fast, c.Check, c.SessionMedian, c.Duration = true, true, 10*time.Minute, 3*time.Minute
	c.LookupEvery, c.PublishEvery, c.LocateEvery = 0, time.Second, 20*time.Millisecond
	r := played(t, c)
	l := r.Locates
	t.Logf("%.3f %% found, %.3f %% name a server that lives, %.3f %% of the measured; %d wrongly absent", 100*l.FoundRatio,
		100*l.LivingRatio, 100*l.LivingMeasuredRatio, l.WrongAbsent)
	if l.Total < int(c.Duration/c.LocateEvery)*8/9 || l.LivingRatio < minLiveInChurn || l.WrongAbsent > 0 || r.Oracles[historic] > 0 {
		t.Errorf("%+v, %v", l, r.Oracles)
	}
}

// In JSAC Fig. 20, lookup success falls to 55 % when a fifth of the nodes is killed at once, and
// recovers within a minute. Here it must stay at 99.5 % or more in every five-second window, and at
// 99 % or more if half of the nodes are killed.
func TestMassKillKeepsLookupsCorrect(t *testing.T) {
	t.Parallel()
	for share, least := range map[float64]float64{0.2: 0.995, 0.5: 0.99} {
		t.Run(fmt.Sprint(share), func(t *testing.T) {
			t.Parallel()
			sizetest.EachSeed(t, sizetest.Seeds(1, 3), func(t *testing.T, seed uint64) {
				c := small(400)
				c.Seed = seed
				c.Warm, c.Transport, c.Loss, c.Fast = "always", "datagram", 0.02, true
				c.Objects, c.LocateEvery, c.PublishEvery, c.LookupEvery = 0, 0, 0, 20*time.Millisecond
				c.Kill, c.Duration = Moments{{share, 5 * time.Second}}, 45*time.Second
				r := played(t, c)
				for _, w := range r.Timeline {
					if w.Lookups < 1000 || w.LookupSuccess < least || (w.FromS >= 35 && w.LookupSuccess < 1) {
						t.Errorf("%+v", w)
					}
				}
			})
		})
	}
}
