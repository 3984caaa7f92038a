package bench

import (
	"context"
	"math"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// A world is a simulated network whose hosts all run one of the compared systems.
type world struct {
	t      *testing.T
	seed   uint64
	net    *p2ptest.Net
	places []place
	hosts  []host.Host
	dead   []atomic.Bool
	cells  map[string]string // this system's results, by row label

	dials  dialCounter
	echoes atomic.Int64 // the providers that callers have tried to reach

	routers []routing.Routing
	nodes   []*tapestry.Node // nil unless the system is tapestry
	closers []func() error   // stop the system on each host

	idle   usage   // usage of all hosts per second without queries
	memory float64 // memory usage before any host was started, in MiB
}

// place is the location of a host: a point in the unit square, plus the delay of its access link.
// The hosts of a data center share one place.
type place struct {
	x, y   float64
	access time.Duration
}

// sideDelay is the one-way delay along one side of the unit square. With this value, the median RTT
// between hosts is 80 ms and the 95th percentile is 139 ms.
const sideDelay = 63650 * time.Microsecond

func newWorld(t *testing.T, hosts int, seed uint64) *world {
	w := &world{t: t, seed: seed, dead: make([]atomic.Bool, hosts), cells: map[string]string{}, memory: memory()}
	rng := rand.New(rand.NewPCG(seed, 1))
	for range hosts {
		access := time.Duration((0.5 + 4*rng.ExpFloat64()) * float64(time.Millisecond))
		w.places = append(w.places, place{rng.Float64(), rng.Float64(), access})
	}
	w.net = p2ptest.NewNet(t, p2ptest.Config{Seed: seed, Latency: w.driftingDelay, QUIC: true})
	return w
}

// delay returns the one-way delay between two hosts.
func (w *world) delay(from, to int) time.Duration {
	a, b := w.places[from], w.places[to]
	if a == b {
		return localRTT / 2
	}
	return a.access + b.access + time.Duration(float64(sideDelay)*math.Hypot(a.x-b.x, a.y-b.y))
}

// driftingDelay varies delay by up to 10 µs, too slowly to reorder packets. A node takes an RTT
// that never changes for a sign of spurious retransmissions, and sends packets to end those.
func (w *world) driftingDelay(from, to int) time.Duration {
	const period = 210 * time.Millisecond
	phase := time.Duration(time.Now().UnixNano()) % period
	return w.delay(from, to) + min(phase, period-phase)/10_500
}

func (w *world) rtt(from, to int) time.Duration { return 2 * w.delay(from, to) }

// startHosts starts the hosts one by one, and calls join for each with up to three earlier hosts as
// bootstrap peers.
func (w *world) startHosts(join func(h host.Host, seeds []peer.AddrInfo)) {
	rng := rand.New(rand.NewPCG(w.seed, 2))
	for i := range w.places {
		h := w.net.Host(w.options()...)
		h.SetStreamHandler(echo, serveEcho)
		var seeds []peer.AddrInfo
		for _, k := range rng.Perm(i)[:min(i, 3)] {
			seeds = append(seeds, *host.InfoFromHost(w.hosts[k]))
		}
		w.hosts = append(w.hosts, h)
		join(h, seeds)
	}
	time.Sleep(2 * time.Minute) // bubble: the caller's; lets the system stabilize
}

// crash stops a fifth of the hosts without a graceful leave.
func (w *world) crash() {
	var closing sync.WaitGroup
	for _, i := range rand.New(rand.NewPCG(w.seed, 3)).Perm(len(w.hosts))[:len(w.hosts)/5] {
		w.dead[i].Store(true)
		w.net.Crash(i)
		closing.Go(func() {
			w.closers[i]()
			w.hosts[i].Close()
		})
	}
	w.t.Cleanup(closing.Wait)
}

// forEach calls f for each index below count, with up to 50 concurrent calls and a timeout of one
// minute per call.
func forEach(count int, f func(ctx context.Context, i int)) {
	var all sync.WaitGroup
	slots := make(chan struct{}, 50)
	for i := range count {
		slots <- struct{}{}
		all.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			f(ctx, i)
			<-slots
		})
	}
	all.Wait()
}

// echo is the ID of a stream protocol that sends back the bytes it receives.
const echo = "/bench/echo/1"

func serveEcho(s network.Stream) {
	defer s.Close()
	b := make([]byte, 32)
	if n, err := s.Read(b); err == nil || n > 0 {
		s.Write(b[:n])
	}
}
