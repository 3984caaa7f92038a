package messages

import (
	"runtime"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
)

// A node can get 50 000 messages a second. It knows all of the last 10 s, which is as long as a
// message has if its sender says nothing else. Each takes at most 24 bytes, and none when the node
// is idle.
func TestMessagesAreRememberedAtTheHighestRate(t *testing.T) {
	const rate, seconds = 50_000, 30
	e := envtest.New("me")
	c := New(Config{Space: idspace.Hex, Self: e.Self, Network: envtest.Network}, Deps{})
	pass := func(d time.Duration) { e.Advance(d, func(k env.TimerKey) { c.OnTimer(e, k) }) }
	c.Start(e)
	before, most := heap(), uint64(0)
	for second := range uint64(seconds) {
		for i := range uint64(rate) {
			if !c.taken.add(e, second*rate+i) {
				t.Fatalf("message %d is taken for another", second*rate+i)
			}
		}
		pass(time.Second)
		if known := uint64(len(c.taken.latest) + len(c.taken.older)); second%10 == 0 {
			most = max(most, (heap()-before)/known)
		}
		if e.Now().Sub(c.taken.since) < min(10, time.Duration(second))*time.Second {
			t.Fatalf("after %d s it knows only those since %v", second, c.taken.since)
		}
		for i := max(second, 9) - 9; i <= second; i++ {
			if c.taken.add(e, i*rate) {
				t.Fatalf("after %d s it does not know a message of second %d", second, i)
			}
		}
	}
	if most > 24 {
		t.Errorf("%d bytes for each", most)
	}
	pass(3 * longestTravel)
	if c.taken.latest != nil || c.taken.older != nil || e.Timers() > 0 {
		t.Errorf("%d messages and %d timers are left when the node is idle", len(c.taken.latest)+len(c.taken.older), e.Timers())
	}
}

// heap returns how many bytes are in use.
func heap() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}
