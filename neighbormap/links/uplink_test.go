package links_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

const ms = time.Millisecond

// neighbors returns a table of n links, each with one RTT sample of 20 ms.
func neighbors(n byte, now mono.Time) *links.Table {
	table := links.New(links.Config{}.WithDefaults())
	for i := range n {
		table.Open(id(i + 1)).Mine = wire.Use_USE_SPARE
		table.Answered(id(i+1), 20*ms, now)
	}
	return table
}

// UplinkDelay is nonzero only if nearly all recent responses were late. If some responses are fast,
// the late ones were delayed at the neighbors, not at this node.
func TestUplinkDelayUsesFastestResponses(t *testing.T) {
	now := mono.Time(time.Hour)
	table := neighbors(10, now)
	for i := range byte(7) {
		table.Answered(id(i+1), 620*ms, now)
	}
	if got := table.UplinkDelay(now); got != 0 {
		t.Errorf("after seven late responses: %v, want 0: too few are known", got)
	}
	table.Answered(id(8), 720*ms, now)
	if got := table.UplinkDelay(now); got < 500*ms || got > 600*ms {
		t.Errorf("after eight late responses: %v, want about 600 ms", got)
	}
	if got := table.UplinkDelay(now.Add(3 * time.Second)); got != 0 {
		t.Errorf("three seconds later: %v, want 0", got)
	}
	table.Answered(id(9), 20*ms, now)
	if got := table.UplinkDelay(now); got < 500*ms {
		t.Errorf("after one fast response: %v, want it ignored as an outlier", got)
	}
	table.Answered(id(10), 20*ms, now)
	if got := table.UplinkDelay(now); got != 0 {
		t.Errorf("after two fast responses: %v, want 0: the delay is at the neighbors", got)
	}
}

// The timeout of a link without recent samples grows with the queueing delay seen on other links.
func TestTimeoutIncludesQueueingDelay(t *testing.T) {
	now := mono.Time(time.Hour)
	table := neighbors(10, now)
	table.Open(id(99)).Mine = wire.Use_USE_SPARE // a link without an RTT sample
	measured, unknown := table.ProbeTimeout(id(10)), table.ProbeTimeout(id(99))
	for range 10 {
		for i := range byte(9) {
			table.Answered(id(i+1), 20*ms+time.Duration(i)*200*ms, now)
		}
	}
	if got := table.ProbeTimeout(id(10)); got < 1600*ms || got <= measured {
		t.Errorf("timeout = %v (was %v), want at least the 1.6 s seen on other links", got, measured)
	}
	if got := table.ProbeTimeout(id(99)); got < 1600*ms || got <= unknown {
		t.Errorf("timeout of an unmeasured link = %v (was %v), want at least 1.6 s", got, unknown)
	}
}

// A permanently longer route first looks like queueing delay, until the minimum RTT has adapted.
func TestUplinkDelayAdaptsToLongerRoute(t *testing.T) {
	now := mono.Time(time.Hour)
	table := neighbors(10, now)
	for range 200 {
		for i := range byte(10) {
			table.Answered(id(i+1), 700*ms, now)
		}
	}
	if got := table.UplinkDelay(now); got > 100*ms {
		t.Errorf("UplinkDelay = %v after 200 responses per link, want at most 100 ms", got)
	}
}
