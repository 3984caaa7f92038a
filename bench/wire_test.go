//go:build long

package bench

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/churntest"
)

const (
	// maxWireError is the factor by which the predicted traffic may differ from that of real hosts.
	maxWireError = 1.5
	// wireRuns is the number of simulations, with consecutive seeds, whose mean is the prediction.
	wireRuns uint64 = 5
)

// TestWireAgrees runs the workload of TestChurn in the simulator and on real hosts.
func TestWireAgrees(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		places := 10_000 + 2*(*size) // one for each host that ever runs
		w := newWorld(t, places, *seed)
		predicted, measured := predictWire(t, w), measureWire(t, w)
		ratio := predicted / measured
		fmt.Printf("predicted %.0f B/s per host, measured %.0f, ratio %.2f\n", predicted, measured, ratio)
		if !(1/maxWireError <= ratio && ratio <= maxWireError) {
			t.Errorf("the simulator predicts %.2f times the traffic of real hosts, want a factor of at most %v", ratio, maxWireError)
		}
	})
}

// measureWire returns the bytes per second that a real host sends.
func measureWire(t *testing.T, w *world) float64 {
	o := churntest.New(t, churntest.Tapestry, p2ptest.Config{Seed: *seed, Latency: w.delay, Rate: *churnKbit * 125, Queue: *churnQueue})
	defer o.Close()
	o.Grow(*size, *churnStagger)
	o.Churn(*churnSession, *churnWarmUp)
	r := o.Measure(func() { o.Churn(*churnSession, *churnFor) })
	fmt.Printf("\nreal hosts: %d joins in %s s (p50 / p90 / maximum)\n", len(r.Joins), timeQuantiles(r.Joins))
	fmt.Printf("%d of %d calls have succeeded, in %s s\n", len(r.Echoes), r.Calls, timeQuantiles(r.Echoes))
	return r.Bytes
}

// predictWire prints a row for each simulation, and returns the mean bytes per node and second.
func predictWire(t *testing.T, w *world) (mean float64) {
	c := sim.Default()
	c.Nodes, c.Delays, c.Bandwidth, c.Warm, c.Fast = *size, simDelays{w}, 1000*float64(*churnKbit), "always", true
	c.SessionMedian, c.Warmup, c.Duration = *churnSession, *churnWarmUp, *churnFor
	c.Objects, c.LookupEvery, c.LocateEvery, c.PublishEvery = 0, 0, 0, 0
	c.Echoes = sim.Echoes{Objects: churntest.Objects, Interval: churntest.CallInterval}
	fmt.Printf("\n%d simulated nodes, sessions of %v. Traffic is in B/s per node.\n\n", c.Nodes, c.SessionMedian)
	fmt.Println("| seed | total | data | handshakes | failed dials | acks | retransmissions | keep-alives | joins | join, s: p50 / p90 |")
	fmt.Println("| --- | --- | --- | --- | --- | --- | --- | --- | --- | --- |")
	for run := range wireRuns {
		c.Seed = *seed + run
		r, err := sim.Run(c)
		if err != nil {
			t.Fatal(err)
		}
		x, j := r.Traffic.Wire, r.Joins
		fmt.Printf("| %d | %.0f | %.0f | %.0f | %.0f | %.0f | %.0f | %.0f | %d | %.2f / %.2f |\n", c.Seed, x.BytesPerNodeS,
			x.Data, x.Handshakes, x.FailedDials, x.Acks, x.Retransmissions, x.KeepAlives, j.Total, j.Ms.P50/1000, j.Ms.P90/1000)
		mean += x.BytesPerNodeS / float64(wireRuns)
	}
	return mean
}

// simDelays gives the simulator the latencies of a world.
type simDelays struct{ world *world }

func (d simDelays) Hosts() int { return len(d.world.places) }

func (d simDelays) OneWay(a, b int) time.Duration {
	if a == b {
		return 0
	}
	return d.world.delay(a, b)
}
