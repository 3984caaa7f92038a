package p2p_test

import (
	"sync"
	"sync/atomic"
	"testing"

	"github.com/libp2p/go-libp2p/core/host"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/p2p/hostconfig"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// fakeMachine is a state machine that records its input and calls the hooks that a test has set.
type fakeMachine struct {
	mu          sync.Mutex
	steps       []step
	locals      []env.Local
	firedTimers []env.TimerKey
	known       map[idspace.ID]wire.Stamp

	quiet   atomic.Bool // if set, messages from peers are not recorded
	onStep  hook[func(w env.World, from idspace.ID, m wire.Message)]
	onLocal hook[func(w env.World, l env.Local)]
	onTimer hook[func(w env.World, k env.TimerKey)]
}

// hook holds a callback that a test may replace while the loop is running.
type hook[F any] struct{ f atomic.Pointer[F] }

func (h *hook[F]) set(f F) { h.f.Store(&f) }

type step struct {
	from idspace.ID
	m    wire.Message
}

func (d *fakeMachine) Start(env.World) {}

// Known returns the stamp set by setKnown.
func (d *fakeMachine) Known(id idspace.ID) wire.Stamp {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.known[id]
}

func (d *fakeMachine) setKnown(id idspace.ID, record wire.Stamp) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.known = map[idspace.ID]wire.Stamp{id: record}
}

func (d *fakeMachine) Step(w env.World, from idspace.ID, m wire.Message) {
	if !d.quiet.Load() {
		d.mu.Lock()
		d.steps = append(d.steps, step{from, m})
		d.mu.Unlock()
	}
	if f := d.onStep.f.Load(); f != nil && *f != nil {
		(*f)(w, from, m)
	}
}

func (d *fakeMachine) Local(w env.World, l env.Local) {
	d.mu.Lock()
	d.locals = append(d.locals, l)
	d.mu.Unlock()
	if f := d.onLocal.f.Load(); f != nil && *f != nil {
		(*f)(w, l)
	}
}

func (d *fakeMachine) OnTimer(w env.World, k env.TimerKey) {
	d.mu.Lock()
	d.firedTimers = append(d.firedTimers, k)
	d.mu.Unlock()
	if f := d.onTimer.f.Load(); f != nil && *f != nil {
		(*f)(w, k)
	}
}

// got returns the received messages of the given kind.
func (d *fakeMachine) got(kind wire.Kind) (all []step) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, s := range d.steps {
		if s.m.Kind() == kind {
			all = append(all, s)
		}
	}
	return all
}

// seen returns the number of messages received.
func (d *fakeMachine) seen() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.steps)
}

// count returns the number of received local messages of type L that satisfy match.
func count[L env.Local](d *fakeMachine, match func(L) bool) (n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, l := range d.locals {
		if l, ok := l.(L); ok && match(l) {
			n++
		}
	}
	return n
}

// testNode is a Node that runs a fakeMachine, together with its host.
type testNode struct {
	*p2p.Node
	*fakeMachine
	host host.Host
	net  *p2ptest.Net // nil for a host on the loopback interface
}

// answerBeacons makes the node acknowledge every beacon.
func (s *testNode) answerBeacons() {
	s.onStep.set(func(w env.World, from idspace.ID, m wire.Message) {
		if m, ok := m.(*wire.Beacon); ok {
			w.Send(from, &wire.BeaconAck{Seq: m.Seq})
		}
	})
}

func start(t testing.TB, h host.Host, cfg p2p.Config) *testNode {
	t.Helper()
	if cfg.Network == "" {
		cfg.Network = overlay
	}
	d := new(fakeMachine)
	n, err := p2p.NewWith(h, cfg, d)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	return &testNode{Node: n, fakeMachine: d, host: h}
}

// startNodes starts nodes on a simulated network. Each has the records of all others.
func startNodes(t testing.TB, count int, cfg p2p.Config) (*p2ptest.Net, []*testNode) {
	t.Helper()
	return startNodesOn(t, p2ptest.Config{Seed: 1}, count, cfg)
}

// startQUICNodes is like startNodes, for tests that depend on real QUIC: its idle timeout, flow
// control, handshake timing or error codes.
func startQUICNodes(t testing.TB, count int, cfg p2p.Config) (*p2ptest.Net, []*testNode) {
	t.Helper()
	return startNodesOn(t, p2ptest.Config{Seed: 1, QUIC: true}, count, cfg)
}

func startNodesOn(t testing.TB, netCfg p2ptest.Config, count int, cfg p2p.Config) (*p2ptest.Net, []*testNode) {
	t.Helper()
	net := p2ptest.NewNet(t, netCfg)
	all := make([]*testNode, count)
	for i := range all {
		all[i] = start(t, net.Host(hostconfig.Dedicated), cfg)
		all[i].net = net
	}
	introduce(all...)
	return net, all
}

func introduce(all ...*testNode) {
	for _, a := range all {
		for _, b := range all {
			a.Learn(b.Record())
		}
	}
}

func beacon(seq int) wire.Message { return &wire.Beacon{Seq: uint64(seq)} }
