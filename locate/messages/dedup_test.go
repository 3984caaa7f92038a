package messages

import (
	"runtime"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// At the peak rate of 50 000 messages per second, the set of received message IDs must still cover
// the last 10 s, which is the default message timeout. The set must use at most 24 bytes per
// message, and must be freed when the node is idle.
func TestSeenSetAtPeakRate(t *testing.T) {
	const rate, seconds = 50_000, 30
	e := envtest.New("me")
	c := New(Config{Space: idspace.Hex, Self: e.Self, Network: envtest.Network}, Deps{})
	pass := func(d time.Duration) { e.Advance(d, func(k env.TimerKey) { c.OnTimer(e, k) }) }
	c.Start(e)
	before, most := heap(), uint64(0)
	for second := range uint64(seconds) {
		for i := range uint64(rate) {
			if !c.seen.add(e, second*rate+i) {
				t.Fatalf("message %d was reported as a duplicate", second*rate+i)
			}
		}
		pass(time.Second)
		if known := uint64(len(c.seen.latest) + len(c.seen.older)); second%10 == 0 {
			most = max(most, (heap()-before)/known)
		}
		if e.Now().Sub(c.seen.since) < min(10, time.Duration(second))*time.Second {
			t.Fatalf("after %d s the set covers only messages since %v", second, c.seen.since)
		}
		for i := max(second, 9) - 9; i <= second; i++ {
			if c.seen.add(e, i*rate) {
				t.Fatalf("after %d s a message of second %d is missing from the set", second, i)
			}
		}
	}
	if most > 24 {
		t.Errorf("%d bytes per message, want at most 24", most)
	}
	pass(3 * maxTransitTime)
	if c.seen.latest != nil || c.seen.older != nil || e.Timers() > 0 {
		t.Errorf("%d messages and %d timers are left when the node is idle", len(c.seen.latest)+len(c.seen.older), e.Timers())
	}
}

// heap returns the size of the live heap in bytes.
func heap() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}
