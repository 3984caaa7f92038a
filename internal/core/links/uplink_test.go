package links_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

const ms = time.Millisecond

// neighbors returns n links that have been measured once each, with a round trip of 20 ms.
func neighbors(n byte, now mono.Time) *links.Table {
	table := links.New(links.Config{}.WithDefaults())
	for i := range n {
		table.Open(id(i + 1)).Mine = wire.Use_USE_SPARE
		table.Answered(id(i+1), 20*ms, now)
	}
	return table
}

// The uplink has a queue only if the answers of all neighbors have lately been late, not just most.
func TestUplinkDelayIsThatOfTheQuickestAnswers(t *testing.T) {
	now := mono.Time(time.Hour)
	table := neighbors(10, now)
	for i := range byte(7) {
		table.Answered(id(i+1), 620*ms, now)
	}
	if got := table.UplinkDelay(now); got != 0 {
		t.Errorf("after seven late answers: %v, want 0: too few are known", got)
	}
	table.Answered(id(8), 720*ms, now)
	if got := table.UplinkDelay(now); got < 500*ms || got > 600*ms {
		t.Errorf("after eight late answers: %v, want some 600 ms", got)
	}
	if got := table.UplinkDelay(now.Add(3 * time.Second)); got != 0 {
		t.Errorf("three seconds later: %v, want 0", got)
	}
	table.Answered(id(9), 20*ms, now)
	if got := table.UplinkDelay(now); got < 500*ms {
		t.Errorf("after one quick answer, which may be of a link whose best is not known: %v", got)
	}
	table.Answered(id(10), 20*ms, now)
	if got := table.UplinkDelay(now); got != 0 {
		t.Errorf("after two quick answers: %v, want 0: it is the neighbors that are slow", got)
	}
}

// A link without recent samples waits as long as answers of other links have taken.
func TestTimeoutsFollowTheQueuesOfOtherLinks(t *testing.T) {
	now := mono.Time(time.Hour)
	table := neighbors(10, now)
	table.Open(id(99)).Mine = wire.Use_USE_SPARE // never measured
	calm, unknown := table.ProbeTimeout(id(10)), table.ProbeTimeout(id(99))
	for range 10 {
		for i := range byte(9) {
			table.Answered(id(i+1), 20*ms+time.Duration(i)*200*ms, now)
		}
	}
	if got := table.ProbeTimeout(id(10)); got < 1600*ms || got <= calm {
		t.Errorf("%v, %v before; others have waited for up to 1.6 s", got, calm)
	}
	if got := table.ProbeTimeout(id(99)); got < 1600*ms || got <= unknown {
		t.Errorf("%v for one never measured, %v before", got, unknown)
	}
}

// A route that has become longer for good looks like a queue at first, but not for ever.
func TestALongerRouteIsNoQueueForEver(t *testing.T) {
	now := mono.Time(time.Hour)
	table := neighbors(10, now)
	for range 200 {
		for i := range byte(10) {
			table.Answered(id(i+1), 700*ms, now)
		}
	}
	if got := table.UplinkDelay(now); got > 100*ms {
		t.Errorf("%v after 200 answers of each", got)
	}
}
