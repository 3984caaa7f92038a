// Package churntest runs the experiment of the Bamboo paper on libp2p hosts with QUIC, in a
// synctest bubble. Hosts crash and are replaced at Poisson times. Each serves objects of its own,
// and repeatedly finds the server of another object, connects to it and waits for an echo.
//
// Only tests may import it.
package churntest

import (
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// The workload of one host.
const (
	Objects      = 4
	Seeds        = 3
	CallInterval = 10 * time.Second // the mean
	CallTimeout  = 10 * time.Second
)

// Result is what happened during Overlay.Measure. Times are sorted.
type Result struct {
	Bytes float64 // UDP payload that a host has offered to its link, per second
	// Calls counts the calls whose ends stayed up, and Echoes has the times of the successful ones.
	Calls  int
	Echoes []time.Duration
	// Joins and FirstCalls are the times from the start of a host until it has joined, and until a
	// call has succeeded. A host that crashes earlier counts if it has tried for CallTimeout.
	Joins, FirstCalls []time.Duration
}

// An Overlay is a set of hosts that run one System.
type Overlay struct {
	t      *testing.T
	net    *p2ptest.Net
	system System
	seed   uint64
	random *rand.Rand
	work   sync.WaitGroup
	hosts  int // started so far

	mu     sync.Mutex
	live   []*member
	result *Result // collects what begins now
}

type member struct {
	Router
	index int
	host  host.Host
	ctx   context.Context // ends when the host crashes
	crash context.CancelFunc

	// The following fields are guarded by Overlay.mu.
	joined bool
	served []cid.Cid
}

// New returns an overlay without hosts. The caller must close it.
func New(t *testing.T, system System, cfg p2ptest.Config) *Overlay {
	cfg.QUIC = true
	return &Overlay{
		t: t, net: p2ptest.NewNet(t, cfg), system: system, seed: cfg.Seed,
		random: rand.New(rand.NewPCG(cfg.Seed, 9)), result: new(Result),
	}
}

// Close crashes all hosts, and waits for their work.
func (o *Overlay) Close() {
	for len(o.live) > 0 {
		o.kill(0)
	}
	o.work.Wait()
}

// Grow starts hosts at the given interval, and waits a minute. They publish after half of it. With
// an interval of zero, all join through the first.
func (o *Overlay) Grow(hosts int, interval time.Duration) {
	publishAt := time.Now().Add(time.Duration(hosts)*interval + 30*time.Second)
	for range hosts {
		o.add(publishAt)
		time.Sleep(interval) // bubble: the caller's
	}
	time.Sleep(time.Minute) // bubble: the caller's
}

// Churn replaces hosts for the time d, with the given median session. Zero means no churn.
func (o *Overlay) Churn(session, d time.Duration) {
	for end := time.Now().Add(d); ; {
		gap := time.Duration(o.random.ExpFloat64() * float64(session) / math.Ln2 / float64(len(o.live)))
		if session == 0 || gap > time.Until(end) {
			time.Sleep(time.Until(end)) // bubble: the caller's
			return
		}
		time.Sleep(gap) // bubble: the caller's
		o.kill(o.random.IntN(len(o.live)))
		o.add(time.Now())
	}
}

// Measure returns the result of the joins and calls that begin during phase. It waits for the
// calls to end.
func (o *Overlay) Measure(phase func()) Result {
	r, began := new(Result), time.Now()
	before, _ := o.net.Traffic()
	o.locked(func() { o.result = r })
	phase()
	o.locked(func() { o.result = new(Result) })
	after, _ := o.net.Traffic()
	rate := float64(after-before) / time.Since(began).Seconds() / float64(len(o.live))
	time.Sleep(CallTimeout + time.Second) // bubble: the caller's

	o.mu.Lock()
	defer o.mu.Unlock()
	return Result{Bytes: rate, Calls: r.Calls, Echoes: sorted(r.Echoes), Joins: sorted(r.Joins), FirstCalls: sorted(r.FirstCalls)}
}

func sorted(times []time.Duration) []time.Duration { return slices.Sorted(slices.Values(times)) }

func (o *Overlay) locked(f func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	f()
}

func (o *Overlay) kill(i int) {
	m := o.live[i]
	o.locked(func() { o.live = slices.Delete(o.live, i, i+1) })
	o.net.Crash(m.index)
	m.crash()
	o.work.Go(func() {
		m.Close()
		m.host.Close()
	})
}

func (o *Overlay) add(publishAt time.Time) {
	m := &member{index: o.hosts, host: o.net.Host(o.system.Options()...), joined: o.hosts == 0}
	o.hosts++
	m.ctx, m.crash = context.WithCancel(context.Background())
	m.host.SetStreamHandler(echoProtocol, serveEcho)
	m.Router = o.system.Start(o.t, m.host, o.chooseSeeds())
	o.locked(func() { o.live = append(o.live, m) })
	r, joined := o.result, make(chan struct{})
	o.work.Go(func() { o.keepCalling(m, joined, r) })
	o.work.Go(func() {
		began := time.Now()
		err := m.Join(m.ctx)
		o.record(&r.Joins, began, err)
		if err != nil {
			return
		}
		o.locked(func() { m.joined = true })
		close(joined)
		if job.Sleep(m.ctx, time.Until(publishAt)) { // bubble: the calling test's
			o.publish(m)
		}
	})
}

// record appends the time of an operation, unless a crash has cut it short.
func (o *Overlay) record(times *[]time.Duration, began time.Time, err error) {
	if took := time.Since(began); err == nil || took > CallTimeout {
		o.locked(func() { *times = append(*times, took) })
	}
}

func (o *Overlay) chooseSeeds() (seeds []peer.AddrInfo) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, i := range o.random.Perm(len(o.live)) {
		if o.live[i].joined && len(seeds) < Seeds {
			seeds = append(seeds, *host.InfoFromHost(o.live[i].host))
		}
	}
	return seeds
}
