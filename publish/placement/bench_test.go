package placement_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/placement"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// discardEnv is an Env that discards all messages and events.
type discardEnv struct{ *harness }

func (discardEnv) Send(idspace.ID, wire.Message) {}
func (discardEnv) Emit(env.Event)                {}
func (discardEnv) Post(env.Local)                {}

// newLoadedHarness returns a Placer that holds perServer pointers for each of the given number of
// servers, all received from neighbor n0.
func newLoadedHarness(b *testing.B, servers, perServer int) (s *harness, chains []*lease.Chain, ids []idspace.ID) {
	s = newHarness(b, pointers.Limits{}, placement.Config{})
	for i := range 60 {
		s.addNeighbor(s.ID(fmt.Sprintf("n%d", i)), time.Duration(10+i)*time.Millisecond)
	}
	for i := range servers {
		name := fmt.Sprintf("s%d", i)
		chain := lease.New([4]uint64{uint64(i)})
		anchor, id := chain.Anchor(), s.ID(name)
		chains, ids = append(chains, chain), append(ids, id)
		m := &wire.Deposit{
			Server: envtest.Seal(wire.NodeKind, name, &wire.NodeRecord{Network: envtest.Network, Peer: []byte(name), Generation: 1, Lease: anchor[:]}),
			Pulse:  &wire.Pulse{Token: anchor[:]},
		}
		for j := range perServer {
			guid := s.ID(fmt.Sprintf("o%d.%d", i, j))
			m.Laid = append(m.Laid, &wire.Laid{Pointer: envtest.Pointer(name, pointerOf(s, name, guid, 1)), Roots: roots, LeftS: recordS})
			if len(m.Laid) == wire.MaxLaid || j == perServer-1 {
				dispatch(s.placer, discardEnv{s}, s.ID("n0"), m)
				m = &wire.Deposit{Server: m.Server, Pulse: m.Pulse}
			}
		}
	}
	return s, chains, ids
}

// BenchmarkRefresh measures the work per lease period of a node that holds pointers of 1,000
// servers. One neighbor sends all the servers' lease tokens, and the node verifies and forwards
// each.
func BenchmarkRefresh(b *testing.B) {
	s, chains, ids := newLoadedHarness(b, 1000, 4)
	index := uint32(0)
	b.ReportAllocs()
	for b.Loop() {
		b.StopTimer()
		// Start over before the records expire, which is after 120 periods.
		index++
		if index == 100 {
			s, chains, ids = newLoadedHarness(b, 1000, 4)
			index = 1
		}
		var packed []byte
		for i, id := range ids {
			branch := wire.Branch{Server: wire.ServerRefTo(id), Index: index, Token: chains[i].Token(index)}
			branch.Count, branch.Sum = s.store.Server(branch.Server).Branch(s.ID("n0"), wire.Copy_COPY_PATH, false).Digest()
			packed = wire.AppendBranch(packed, branch)
		}
		b.StartTimer()
		s.placer.OnRefresh(discardEnv{s}, s.ID("n0"), &wire.Refresh{Branches: packed})
		s.Advance(lease.Period, func(k env.TimerKey) { s.placer.OnTimer(discardEnv{s}, k) })
	}
	if got := s.store.Stats().Servers; got != len(ids) {
		b.Fatalf("%d servers remain", got)
	}
}

// timerExpire mirrors the unexported constant in package placement.
const timerExpire = 3

// BenchmarkSweep measures the pass that rechecks every pointer's next hop after a routing table
// change. There are 100,000 pointers, and none has to move.
func BenchmarkSweep(b *testing.B) {
	s, _, _ := newLoadedHarness(b, 100, 1000)
	s.Advance(time.Second, func(k env.TimerKey) { s.placer.OnTimer(discardEnv{s}, k) })
	b.ReportAllocs()
	for b.Loop() {
		s.removeNeighbor(s.ID("n1"))
		s.addNeighbor(s.ID("n1"), 11*time.Millisecond)
		s.placer.OnChanged(discardEnv{s}, &env.Changed{})
		s.Advance(5*time.Second, func(k env.TimerKey) {
			// Suppress expiry, because the benchmark sends no lease tokens.
			if k.What != timerExpire {
				s.placer.OnTimer(discardEnv{s}, k)
			}
		})
	}
	if got := s.store.Len(); got != 100_000 {
		b.Fatalf("%d pointers are left", got)
	}
}

// BenchmarkDeposit measures storing and forwarding 100,000 pointers of 1,000 servers, received from
// one neighbor.
func BenchmarkDeposit(b *testing.B) {
	b.ReportAllocs()
	for b.Loop() {
		if s, _, _ := newLoadedHarness(b, 1000, 100); s.store.Len() != 100_000 {
			b.Fatalf("%d pointers", s.store.Len())
		}
	}
}
