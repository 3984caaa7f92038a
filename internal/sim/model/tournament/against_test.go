//go:build long

package tournament_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// maxRoundTripRatio bounds this overlay's time for a message to an object and its reply, as a
// fraction of Kademlia's. Both times are medians, normalized by the RTT to the nearest replica. The
// goal is a third.
const maxRoundTripRatio = 0.55

// TestObjectsAreReachedFasterThanByKademlia measures in the same network how long it takes to find
// a server, reach it and get its reply.
func TestObjectsAreReachedFasterThanByKademlia(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(1, 3), againstKademlia)
}

func againstKademlia(t *testing.T, seed uint64) {
	c := sim.Default()
	c.Seed, c.Nodes, c.Warm, c.Fast, c.Duration = seed, 300, "always", true, 30*time.Second
	c.LookupEvery, c.PublishEvery, c.LocateEvery = 0, 0, 20*time.Millisecond
	ours, err := sim.Run(c)
	if err != nil {
		t.Fatal(err)
	}
	c.Protocol = "kademlia"
	theirs := play(t, c)
	for _, r := range []report.Report{ours, theirs} {
		t.Logf("%s: %.0f ms (p90 %.0f), %.2f (p90 %.2f) round trips to the nearest, %.1f requests to publish, %d connections opened",
			r.Protocol, r.Locates.RoundtripMs.P50, r.Locates.RoundtripMs.P90, r.Locates.RoundtripOverRTT.P50, r.Locates.RoundtripOverRTT.P90,
			r.Publish.RequestsPerObject, r.Traffic.Dials)
	}
	a, b := ours.Locates, theirs.Locates
	if a.FoundRatio < 1 || b.FoundRatio < 1 || a.Total < 1400 || b.Total < 1400 {
		t.Errorf("%v of %d and %v of %d found", a.FoundRatio, a.Total, b.FoundRatio, b.Total)
	}
	if a.RoundtripOverRTT.P50 > maxRoundTripRatio*b.RoundtripOverRTT.P50 || 3*a.RoundtripOverRTT.P90 > b.RoundtripOverRTT.P90 {
		t.Errorf("round trips of %+v, with Kademlia %+v", a.RoundtripOverRTT, b.RoundtripOverRTT)
	}
	if x, y := ours.Publish.RequestsPerObject, theirs.Publish.RequestsPerObject; x < 4 || 3*x > y {
		t.Errorf("%.1f requests to publish, with Kademlia %.1f", x, y)
	}
	if a.Dials > a.Total/40 || // placement audits of unverified publishes may dial
		a.DialsMeasuring == 0 || theirs.Traffic.Dials == 0 {
		t.Errorf("%d connections opened for queries, %d to measure servers, with Kademlia %d", a.Dials, a.DialsMeasuring, theirs.Traffic.Dials)
	}
}
