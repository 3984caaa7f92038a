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

// world is one of the two systems on all its hosts.
type world struct {
	t      *testing.T
	seed   uint64
	net    *p2ptest.Net
	places []place
	hosts  []host.Host
	dead   []atomic.Bool
	cells  map[string]string // the system's column of the table, by row

	routers []routing.Routing
	nodes   []*tapestry.Node // nil for a rival
	closers []func() error   // of what runs on each host

	idle   usage   // of all hosts in one second in which nobody asks for anything
	memory float64 // of the process before there were hosts, in MiB
}

// place is where a host is: a point of the unit square, at the end of an access link.
type place struct {
	x, y   float64
	access time.Duration
}

// across is how long a packet takes along one side of the square. Half of all pairs of hosts then
// have a round trip below 80 ms, and one in twenty above 139 ms.
const across = 63650 * time.Microsecond

func newWorld(t *testing.T, hosts int, seed uint64) *world {
	w := &world{t: t, seed: seed, dead: make([]atomic.Bool, hosts), cells: map[string]string{}, memory: memory()}
	rng := rand.New(rand.NewPCG(seed, 1))
	for range hosts {
		access := time.Duration((0.5 + 4*rng.ExpFloat64()) * float64(time.Millisecond))
		w.places = append(w.places, place{rng.Float64(), rng.Float64(), access})
	}
	w.net = p2ptest.NewNet(t, p2ptest.Config{Seed: seed, Latency: w.delay, QUIC: true})
	return w
}

// delay is how long a packet takes from one host to another.
func (w *world) delay(from, to int) time.Duration {
	a, b := w.places[from], w.places[to]
	return a.access + b.access + time.Duration(float64(across)*math.Hypot(a.x-b.x, a.y-b.y))
}

func (w *world) rtt(from, to int) time.Duration { return 2 * w.delay(from, to) }

// grow lets hosts join one after the other, each by up to three others.
func (w *world) grow(join func(h host.Host, seeds []peer.AddrInfo)) {
	rng := rand.New(rand.NewPCG(w.seed, 2))
	for i := range w.places {
		h := w.net.Host(w.options()...)
		h.SetStreamHandler(echo, answer)
		var seeds []peer.AddrInfo
		for _, k := range rng.Perm(i)[:min(i, 3)] {
			seeds = append(seeds, *host.InfoFromHost(w.hosts[k]))
		}
		w.hosts = append(w.hosts, h)
		join(h, seeds)
	}
	time.Sleep(2 * time.Minute) // bubble: that of the test
}

// crash ends a fifth of the hosts without a goodbye.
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

// do calls f for each number below count, some at a time, with a context that ends after a minute.
func do(count int, f func(ctx context.Context, i int)) {
	var all sync.WaitGroup
	gate := make(chan struct{}, 50)
	for i := range count {
		gate <- struct{}{}
		all.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			f(ctx, i)
			<-gate
		})
	}
	all.Wait()
}

// echo is the protocol of an application that gets back what it has sent.
const echo = "/bench/echo/1"

func answer(s network.Stream) {
	defer s.Close()
	b := make([]byte, 32)
	if n, err := s.Read(b); err == nil || n > 0 {
		s.Write(b[:n])
	}
}
