package bench

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-cid"
	dht "github.com/libp2p/go-libp2p-kad-dht"
	"github.com/libp2p/go-libp2p-kad-dht/amino"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/churntest"
)

var (
	churnSession = flag.Duration("churn.session", 84*time.Second, "median session; 0 disables churn")
	churnWarmUp  = flag.Duration("churn.warmup", 2*time.Minute, "time under churn before the measurement")
	churnFor     = flag.Duration("churn.for", 2*time.Minute, "length of the measurement")
	churnKbit    = flag.Int("churn.kbit", 1000, "rate of each access link; 0 is unlimited")
	churnQueue   = flag.Duration("churn.queue", 100*time.Millisecond, "how long a packet may wait for a link")
	churnStagger = flag.Duration("churn.stagger", 2*time.Second, "interval between the starts of the first hosts")
	churnRecover = flag.Duration("churn.recover", 0, "if set, measure another minute this long after the churn has ended")

	kadUpkeep = flag.Duration("kad.upkeep", time.Minute,
		"interval at which kad-dht refreshes its table and repeats its announcements in TestChurn; 0 keeps its defaults, which suit sessions of hours")
)

const kadDefaultRefresh = 10 * time.Minute

// kadSystem has joined when it has its first peer. Its hosts have the same options as tapestry's,
// because with libp2p's defaults, the dials to crashed hosts make a host block all its UDP dials.
var kadSystem = churntest.System{
	Options: churntest.Tapestry.Options,
	Start: func(t *testing.T, h host.Host, seeds []peer.AddrInfo) churntest.Router {
		d := newKad(t, h, seeds, dht.RoutingTableRefreshPeriod(cmp.Or(*kadUpkeep, kadDefaultRefresh)))
		running, stop := context.WithCancel(context.Background())
		closeAll := func() error {
			stop()
			return d.Close()
		}
		return churntest.Router{ContentRouting: reprovider{d, running}, Close: closeAll, Join: func(ctx context.Context) error {
			for len(seeds) > 0 && d.RoutingTable().Size() == 0 && ctx.Err() == nil {
				time.Sleep(50 * time.Millisecond) // bubble: TestChurn
			}
			return errors.Join(d.Bootstrap(ctx), ctx.Err())
		}}
	},
}

// A reprovider repeats each announcement while its host runs. kad-dht leaves that to the
// program, and a record is lost once the hosts that store it have crashed.
type reprovider struct {
	*dht.IpfsDHT
	running context.Context
}

func (r reprovider) Provide(ctx context.Context, c cid.Cid, announce bool) error {
	go func() {
		for job.Sleep(r.running, job.Jitter(cmp.Or(*kadUpkeep, amino.DefaultReprovideInterval))) { // bubble: the calling test's
			_ = r.IpfsDHT.Provide(r.running, c, announce) // The calls show any failure.
		}
	}()
	return r.IpfsDHT.Provide(ctx, c, announce)
}

// TestChurn prints a table of both systems under churn. It fails if no call was made.
func TestChurn(t *testing.T) {
	fmt.Printf("\n%d hosts, seed %d, sessions of %v, %d kbit/s, queues of %v. Times are p50 / p90 / maximum.\n\n",
		*size, *seed, *churnSession, *churnKbit, *churnQueue)
	fmt.Println("| system | phase | B/s per host | CPU, ms/s per host | calls that succeed | call, s | join, s | first call, s |")
	fmt.Println("| --- | --- | --- | --- | --- | --- | --- | --- |")
	run := func(name string, system churntest.System) {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { runChurn(t, name, system) }) })
	}
	run("tapestry", churntest.Tapestry)
	run("kad-dht", kadSystem)
}

func runChurn(t *testing.T, name string, system churntest.System) {
	const places = 10_000 // one for each host that ever runs
	w := newWorld(t, places, *seed)
	o := churntest.New(t, system, p2ptest.Config{Seed: *seed, Latency: w.delay, Rate: *churnKbit * 125, Queue: *churnQueue})
	defer o.Close()
	measure := func(label string, phase func()) {
		var used usage
		r := o.Measure(func() {
			before := w.usage()
			phase()
			used = w.since(before, 1)
		})
		fmt.Printf("| %s | %s | %.0f | %.2f | %d of %d | %s | %s | %s |\n", name, label, r.Bytes, 1000*used.cpu/used.seconds/float64(*size),
			len(r.Echoes), r.Calls, timeQuantiles(r.Echoes), timeQuantiles(r.Joins), timeQuantiles(r.FirstCalls))
		if r.Calls == 0 {
			t.Errorf("%s: no calls", label)
		}
	}
	measure("start", func() { o.Grow(*size, *churnStagger) })
	o.Churn(*churnSession, *churnWarmUp)
	measure("churn", func() { o.Churn(*churnSession, *churnFor) })
	if *churnRecover > 0 {
		o.Churn(0, *churnRecover-churntest.CallTimeout)
		measure("afterwards", func() { o.Churn(0, time.Minute) })
	}
}

func timeQuantiles(sorted []time.Duration) string {
	n := len(sorted)
	if n == 0 {
		return ""
	}
	return fmt.Sprintf("%.2f / %.2f / %.2f", sorted[n/2].Seconds(), sorted[n*9/10].Seconds(), sorted[n-1].Seconds())
}
