package daemon

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

func TestFailedHosts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var alive, probed sync.Map
		var probes atomic.Int64
		f := &failedHosts{turn: make(chan struct{}, 1), name: tapestry.ID.Short, responds: func(_ context.Context, id tapestry.ID) bool {
			probes.Add(1)
			probed.Store(id, true)
			_, ok := alive.Load(id)
			return ok
		}}
		revoked := tapestry.ID{2: 1}
		f.excluded = accessLists{revoked: revocations{{node: revoked}: true}}.excludes
		reinstalled := tapestry.ID{2: 2}
		f.reinstalled = func(id tapestry.ID) bool { return id == reinstalled }
		expect := func(after time.Duration, want ...tapestry.ID) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			if got := f.conditions(); !slices.EqualFunc(got, want, func(c tapestry.Condition, id tapestry.ID) bool { return c.Subject == id.String() }) {
				t.Fatalf("got %v, want %v", got, want)
			}
		}
		var ids []tapestry.ID
		for i := range maxFailedHosts + 1 {
			ids = append(ids, tapestry.ID{byte(i), byte(i >> 8)})
		}
		dead, cutOff, cutOffAndDead := ids[0], ids[1], ids[2]
		alive.Store(cutOff, true)
		f.add(t.Context(), dead, true)
		f.add(t.Context(), dead, true)
		f.add(t.Context(), cutOff, false)
		f.add(t.Context(), cutOffAndDead, false)
		f.add(t.Context(), revoked, true)
		f.add(t.Context(), reinstalled, true)
		expect(0, dead)
		expect(failedProbePause, dead, cutOffAndDead)
		if _, ok := probed.Load(dead); ok {
			t.Error("a host was probed right after its failure was confirmed")
		}

		f.remove(dead) // It rejoins, and fails again before its prober has ended.
		f.add(t.Context(), dead, true)
		expect(time.Hour, cutOffAndDead, dead)
		alive.Store(cutOffAndDead, true)
		expect(failedHostProbes.Max, dead)
		expect(failedHostTTL-time.Hour-failedHostProbes.Max-1, dead)
		expect(1)

		for i, id := range ids {
			f.add(t.Context(), id, true)
			expect(0, ids[max(0, i+1-maxFailedHosts):i+1]...)
		}
		alive.Clear()
		probes.Store(0)
		expect(2*time.Hour, ids[1:]...)
		if got, want := probes.Load(), int64(2*time.Hour/failedProbePause); got > want || got < maxFailedHosts {
			t.Errorf("%d probes in two hours, want one per host and at most %d", got, want)
		}
	})
}
