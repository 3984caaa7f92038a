package limits

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestThrottleDelaysAfterBurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var delayed atomic.Uint64
		throttle, begin := NewThrottle(10, 2, &delayed), time.Now()
		for range 20 {
			throttle.AwaitFrame(t.Context())
		}
		if took := time.Since(begin).Round(time.Millisecond); took != time.Second || delayed.Load() != 10 {
			t.Errorf("20 frames at 10/s took %v with %d delayed, want 1s and 10", took, delayed.Load())
		}
		for range 3 {
			throttle.AwaitCheck(t.Context())
		}
		if first, second := throttle.TakeChecks(), throttle.TakeChecks(); first != 3 || second != 0 || delayed.Load() != 11 {
			t.Errorf("TakeChecks = %d, then %d, with %d delayed; want 3, 0 and 11", first, second, delayed.Load())
		}
	})
}

func TestBanExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bans := NewBanList()
		bans.Ban("a", time.Second)
		if !bans.Banned("a") || bans.Banned("b") {
			t.Error("want only peer a to be banned")
		}
		time.Sleep(time.Second)
		if bans.Banned("a") {
			t.Error("the ban did not expire")
		}
	})
}
