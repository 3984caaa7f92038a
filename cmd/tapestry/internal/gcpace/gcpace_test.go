package gcpace

import (
	"runtime"
	"runtime/metrics"
	"testing"
)

func TestPercent(t *testing.T) {
	for live, want := range map[uint64]int{0: 800, 1: 800, minHeap: 800, 16 << 20: 200, 63 << 20: 50, 64 << 20: 50, 1 << 40: 50} {
		if got := percent(live); got != want {
			t.Errorf("percent(%d) = %d, want %d", live, got, want)
		}
	}
}

func TestFollowsHeap(t *testing.T) {
	await := func(isExpected func(gogc uint64) bool) {
		t.Helper()
		sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
		for range 10_000 {
			runtime.GC()
			if metrics.Read(sample); isExpected(sample[0].Value.Uint64()) {
				return
			}
		}
		t.Fatalf("GOGC stays at %d", sample[0].Value.Uint64())
	}
	Start()
	large := make([]byte, 4*minGarbage)
	await(func(gogc uint64) bool { return gogc == minPercent })
	runtime.KeepAlive(large)
	await(func(gogc uint64) bool { return gogc > 400 })
}
