package soak

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/transfer"
)

const (
	residents       = 3
	visitorsPerHour = 10
	visitTime       = 4 * time.Minute
)

// A fleet has residents, which run throughout, and visitors, which come and go. It keeps no
// reference to a stopped node.
type fleet struct {
	t         *testing.T
	net       *p2ptest.Net
	random    *rand.Rand
	residents []*member
	hosts     int // started so far
	calls     int // of operations so far
}

// A member is one run of a node.
type member struct {
	*tapestry.Node
	identity
	index   int // of the host in the network
	dialer  *service.Dialer
	history transfer.History
	store   store
}

// An identity is what a node keeps across restarts.
type identity struct {
	key  int
	mode tapestry.Mode
	disk *nodetest.Disk
}

// withoutCleanup discards cleanup functions, which would keep every host reachable.
type withoutCleanup struct{ testing.TB }

func (withoutCleanup) Cleanup(func()) {}

func newFleet(t *testing.T) *fleet {
	seed := sizetest.Shift(t, 1)
	f := &fleet{t: t, net: p2ptest.NewNet(withoutCleanup{t}, p2ptest.Config{Seed: seed}), random: rand.New(rand.NewPCG(seed, 0))}
	t.Cleanup(func() {
		for _, m := range f.residents {
			m.close()
		}
		time.Sleep(time.Minute) // bubble: dial-backs outlive their hosts
	})
	for range residents {
		f.residents = append(f.residents, f.add(tapestry.ModeServer))
	}
	return f
}

func (f *fleet) add(mode tapestry.Mode) *member {
	return f.start(identity{f.hosts, mode, nodetest.NewDisk()})
}

// start runs a node at a new address.
func (f *fleet) start(id identity) *member {
	h := f.net.Again(id.key, tapestry.HostOptions(tapestry.DefaultMaxLinks))
	n := nodetest.New(withoutCleanup{f.t}, h, tapestry.WithDatastore(id.disk), tapestry.WithMode(id.mode))
	m := &member{Node: n, identity: id, index: f.hosts, dialer: service.NewDialer(n)}
	f.hosts++
	m.Handle(app, echo{})
	m.Handle(transfer.App, transfer.Server{Store: &m.store})
	var seeds []host.Host
	for _, r := range f.residents {
		seeds = append(seeds, r.Host())
	}
	ctx, cancel := context.WithTimeout(f.t.Context(), time.Minute)
	defer cancel()
	if err := nodetest.JoinAndWait(ctx, n, nodetest.Seeds(seeds...)...); err != nil {
		f.t.Errorf("join of host %d: %v", m.index, err)
	}
	return m
}

// stop crashes m or shuts it down.
func (f *fleet) stop(m *member) {
	ctx, cancel := context.WithTimeout(f.t.Context(), 10*time.Second)
	defer cancel()
	if f.random.IntN(2) == 0 {
		f.net.Crash(m.index)
	} else {
		_ = m.Shutdown(ctx) // It cuts the open streams short.
	}
	m.close()
}

func (m *member) close() {
	m.dialer.Close()
	m.Close()
	m.Host().Close()
}

func (f *fleet) resident() *member { return f.residents[f.random.IntN(residents)] }

// hour runs for one hour, and returns the visitors, which have all stopped. The first takes part in
// the load and restarts. The others only join.
func (f *fleet) hour() (visitors []peer.ID) {
	end := time.After(time.Hour) // bubble: the calling test's
	for i := range visitorsPerHour {
		mode := tapestry.ModeServer
		if f.random.IntN(4) == 0 {
			mode = tapestry.ModeClient
		}
		m := f.add(mode)
		visitors = append(visitors, m.Host().ID())
		ctx, cancel := context.WithTimeout(f.t.Context(), visitTime)
		if i == 0 {
			f.stop(m)
			m = f.start(m.identity)
			f.load(ctx, m)
		}
		f.stop(m)
		<-ctx.Done()
		cancel()
	}
	<-end
	return visitors
}

// load runs every operation in both directions between the visitor and a resident. Their objects,
// streams, watches and connections remain until ctx is done.
func (f *fleet) load(ctx context.Context, visitor *member) {
	time.Sleep(nodetest.SettleTime) // bubble: the caller's
	for _, op := range operations {
		f.run(ctx, op, visitor, f.resident())
		f.run(ctx, op, f.resident(), visitor)
	}
}
