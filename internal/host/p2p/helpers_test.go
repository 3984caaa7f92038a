package p2p_test

import (
	"sync"
	"sync/atomic"
	"testing"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// double is a machine that only notes its input.
type double struct {
	mu     sync.Mutex
	steps  []step
	locals []env.Local
	rings  []env.TimerKey
	known  map[idspace.ID]wire.Stamp

	quiet   atomic.Bool // note no steps
	onStep  hook[func(w env.World, from idspace.ID, m wire.Message)]
	onLocal hook[func(w env.World, l env.Local)]
	onTimer hook[func(w env.World, k env.TimerKey)]
}

// hook is a function that a test may set while the loop runs.
type hook[F any] struct{ f atomic.Pointer[F] }

func (h *hook[F]) set(f F) { h.f.Store(&f) }

type step struct {
	from idspace.ID
	m    wire.Message
}

func (d *double) Start(env.World) {}

// Known returns what the test has set in knows.
func (d *double) Known(id idspace.ID) wire.Stamp {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.known[id]
}

func (d *double) knows(id idspace.ID, record wire.Stamp) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.known = map[idspace.ID]wire.Stamp{id: record}
}

func (d *double) Step(w env.World, from idspace.ID, m wire.Message) {
	if !d.quiet.Load() {
		d.mu.Lock()
		d.steps = append(d.steps, step{from, m})
		d.mu.Unlock()
	}
	if f := d.onStep.f.Load(); f != nil && *f != nil {
		(*f)(w, from, m)
	}
}

func (d *double) Local(w env.World, l env.Local) {
	d.mu.Lock()
	d.locals = append(d.locals, l)
	d.mu.Unlock()
	if f := d.onLocal.f.Load(); f != nil && *f != nil {
		(*f)(w, l)
	}
}

func (d *double) OnTimer(w env.World, k env.TimerKey) {
	d.mu.Lock()
	d.rings = append(d.rings, k)
	d.mu.Unlock()
	if f := d.onTimer.f.Load(); f != nil && *f != nil {
		(*f)(w, k)
	}
}

// got returns the messages of a kind so far.
func (d *double) got(kind wire.Kind) (all []step) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, s := range d.steps {
		if s.m.Kind() == kind {
			all = append(all, s)
		}
	}
	return all
}

// seen returns how many messages have come so far.
func (d *double) seen() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.steps)
}

// count returns how many local messages so far match.
func count[L env.Local](d *double, match func(L) bool) (n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, l := range d.locals {
		if l, ok := l.(L); ok && match(l) {
			n++
		}
	}
	return n
}

// site is a node that runs a double, and its host.
type site struct {
	*p2p.Node
	*double
	host host.Host
	net  *p2ptest.Net // nil on loopback
}

// answerBeacons has a site answer each beacon.
func (s *site) answerBeacons() {
	s.onStep.set(func(w env.World, from idspace.ID, m wire.Message) {
		if m, ok := m.(*wire.Beacon); ok {
			w.Send(from, &wire.BeaconAck{Seq: m.Seq})
		}
	})
}

func start(t testing.TB, h host.Host, cfg p2p.Config) *site {
	t.Helper()
	if cfg.Network == "" {
		cfg.Network = overlay
	}
	d := new(double)
	n, err := p2p.NewWith(h, cfg, d)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	return &site{Node: n, double: d, host: h}
}

// sites starts nodes that know each other's records, on hosts of a simulated network.
func sites(t testing.TB, count int, cfg p2p.Config) (*p2ptest.Net, []*site) {
	t.Helper()
	net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
	all := make([]*site, count)
	for i := range all {
		all[i] = start(t, net.Host(), cfg)
		all[i].net = net
	}
	introduce(all...)
	return net, all
}

func introduce(all ...*site) {
	for _, a := range all {
		for _, b := range all {
			a.Learn(b.Record())
		}
	}
}

func beacon(seq int) wire.Message { return &wire.Beacon{Seq: uint64(seq)} }
