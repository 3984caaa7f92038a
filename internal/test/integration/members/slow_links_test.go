package members_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/churntest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// Joins on slow links must not start a congestion that sustains itself.
func TestSlowLinksDoNotCollapse(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const hosts = 16
		o := churntest.New(t, churntest.Tapestry, p2ptest.Config{
			Seed: sizetest.Shift(t, 1), Rate: 16_000, Latency: func(int, int) time.Duration { return 40 * time.Millisecond },
		})
		defer o.Close()
		o.Grow(hosts, time.Second)
		o.Churn(0, 30*time.Second)
		r := o.Measure(func() { o.Churn(0, 30*time.Second) })
		if r.Calls == 0 || len(r.Echoes) < r.Calls || r.Bytes > 1500 {
			t.Errorf("%d of %d calls succeed, and a host sends %.0f B/s", len(r.Echoes), r.Calls, r.Bytes)
		}
	})
}

// The only peer of a host searches for it if it has crashed, but not if it has closed.
func TestCloseIsNoFailure(t *testing.T) {
	t.Parallel()
	for _, crashes := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1, QUIC: true})
			hosts := net.Hosts(2, nodetest.HostWithoutAutoNAT)
			nodes := nodetest.Greeters(t, hosts)
			deaths, err := hosts[0].EventBus().Subscribe(new(tapestry.EvtNeighborDead))
			check(t, err)
			defer deaths.Close()
			if crashes {
				net.Crash(1)
			}
			began := time.Now()
			check(t, nodes[1].Close())
			if took := time.Since(began); took > time.Second/2 {
				t.Errorf("Close took %v", took)
			}
			hosts[1].Close()
			death := (<-deaths.Out()).(tapestry.EvtNeighborDead)
			time.Sleep(3 * time.Minute)
			before, _ := net.Traffic()
			time.Sleep(time.Minute)
			after, _ := net.Traffic()
			rate, isolated := (after-before)/60, nodes[0].Status().Isolated
			if death.Closed == crashes || isolated != crashes || (rate > 0) != crashes || rate > 2000 {
				t.Errorf("crashed: %v; closed: %v, isolated: %v, %d B/s", crashes, death.Closed, isolated, rate)
			}
		})
	}
}
