package placement_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/placement"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A message that adds or drops 2,000 pointers is processed in chunks, so that other neighbors never
// wait for more than 200 pointers.
func TestLargeMessagesAreChunked(t *testing.T) {
	s := newHarness(t, pointers.Limits{}, placement.Config{})
	s.addNeighbor(s.ID("next"), 10*time.Millisecond)
	var guids []idspace.ID
	for i := range 2000 {
		guids = append(guids, s.ID(fmt.Sprint("o", i)))
	}
	part, err := batch.Build(idspace.Hex, guids, roots)
	if err != nil {
		t.Fatal(err)
	}
	server, chain := s.ID("s"), lease.New([4]uint64{1})
	anchor := chain.Anchor()
	rec := &wire.BatchRecord{Network: envtest.Network, App: "app", Server: server[:], Generation: 1, Counter: 1, TtlS: recordS}
	part.Commit(rec)
	lists := make([][]byte, roots)
	var all []int32
	for i := range int32(len(guids)) {
		all = append(all, i)
	}
	lists[0] = part.Compact()[0].Prove(all)
	from, largest := s.ID("upstream"), 0
	work := func(m wire.Message) (steps int) {
		before := s.store.Len()
		count := func() {
			largest, before = max(largest, s.store.Len()-before, before-s.store.Len()), s.store.Len()
			steps++
		}
		switch m := m.(type) {
		case *wire.Deposit:
			s.placer.OnDeposit(discardEnv{s}, from, m)
		case *wire.Refresh:
			s.placer.OnRefresh(discardEnv{s}, from, m)
		}
		for count(); s.placer.Unfinished(from); count() {
			s.placer.Continue(discardEnv{s}, from)
		}
		return steps
	}
	steps := work(&wire.Deposit{
		Server: envtest.Seal(wire.NodeKind, "s", &wire.NodeRecord{Network: envtest.Network, Peer: []byte("s"), Generation: 1, Lease: anchor[:]}),
		Pulse:  &wire.Pulse{Token: anchor[:]}, Parts: []*wire.BatchPart{{Header: envtest.Pointer("s", rec), Lists: lists, LeftS: recordS}},
	})
	if s.store.Len() != len(guids) || largest > 200 || steps < 4 {
		t.Errorf("%d pointers after %d steps, at most %d at once", s.store.Len(), steps, largest)
	}
	largest = 0
	steps = work(&wire.Refresh{Branches: wire.AppendBranch(nil, wire.Branch{Server: wire.ServerRefTo(server)})})
	if s.store.Len() != 0 || largest > 200 || steps < 4 {
		t.Errorf("%d pointers are left after %d steps, at most %d dropped at once", s.store.Len(), steps, largest)
	}
}
