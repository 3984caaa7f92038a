package publisher

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/failstore"
	dssync "github.com/ipfs/go-datastore/sync"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/foreach"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A soloNode is a node that has only a Publisher, and no neighbors.
type soloNode struct {
	*Publisher
	removals atomic.Int32 // of pointers
}

// startSolo starts a node that has not joined. It has the same key in each call.
func startSolo(t *testing.T, disk datastore.Batching, cfg Config) *soloNode {
	t.Helper()
	h := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Host()
	n := overlay.New(overlay.Config{Host: nodehost.New(h, "test"), Network: "test", Roots: 1, Acks: 1, Store: disk})
	p, _, err := Open(t.Context(), n, cfg)
	if err != nil {
		t.Fatal(err)
	}
	s := &soloNode{Publisher: p}
	if err := n.Start(p2p.Config{Seed: 1, Observe: func(ev env.Event) {
		if _, ok := ev.(*env.Removed); ok {
			s.removals.Add(1)
		}
	}}); err != nil {
		t.Fatal(err)
	}
	p.Start()
	t.Cleanup(func() {
		p.Queue.Stop()
		n.Jobs.Stop()
		n.P2P.Close()
	})
	return s
}

func (s *soloNode) join(t *testing.T) {
	t.Helper()
	if err := errors.Join(s.node.Join(t.Context()), s.node.WaitReady(t.Context())); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Second) // bubble: virtual time of the calling test
}

func (s *soloNode) served() []pointers.Key {
	return slices.Collect(s.Served(func(string) bool { return true }))
}

func TestOnlyTheCurrentNetworkIsPublished(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSolo(t, nil, Config{MaxServed: 10})
		s.join(t)
		home := pointers.Key{GUID: idspace.ID{1}, App: pointers.ClientsApp}
		office := pointers.Key{GUID: idspace.ID{2}, App: pointers.ClientsApp}
		for i, step := range []struct {
			network  pointers.Key
			want     []pointers.Key
			removals int32
		}{
			{home, []pointers.Key{home}, 0},
			{home, []pointers.Key{home}, 0},
			{office, []pointers.Key{office}, 1},
			{pointers.Key{}, nil, 1},
			{pointers.Key{}, nil, 0},
			{home, []pointers.Key{home}, 0},
		} {
			err := s.publishNetwork(t.Context(), step.network)
			synctest.Wait()
			if got, removals := s.served(), s.removals.Swap(0); err != nil || !slices.Equal(got, step.want) || removals != step.removals {
				t.Errorf("step %d: serves %v after %d removals, %v; want %v after %d", i, got, removals, err, step.want, step.removals)
			}
		}
	})
}

// An order that is accepted after the queue has been journaled would be lost.
func TestStoppedPublisherAcceptsNoOrders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSolo(t, nil, Config{MaxServed: 10})
		if !s.Queue.Add(Publish, ProvidersApp, idspace.ID{1}) {
			t.Fatal("a running Publisher refuses an order")
		}
		s.Stop()
		if s.Queue.Add(Publish, ProvidersApp, idspace.ID{2}) {
			t.Error("a stopped Publisher accepts an order")
		}
		s.join(t)
		if got := s.served(); len(got) != 0 {
			t.Errorf("a stopped Publisher has published %v", got)
		}
	})
}

func TestQueuedOrdersSurviveRestartDespiteTheLimit(t *testing.T) {
	guids := []idspace.ID{{1}, {2}, {3}}
	for _, limit := range []int{len(guids), len(guids) - 1} {
		disk := dssync.MutexWrap(datastore.NewMapDatastore())
		synctest.Test(t, func(t *testing.T) {
			s := startSolo(t, disk, Config{MaxServed: limit})
			if err := errors.Join(s.Enqueue(Publish, guids), s.Close()); err != nil {
				t.Errorf("limit %d: %v", limit, err)
			}
		})
		synctest.Test(t, func(t *testing.T) {
			s := startSolo(t, disk, Config{MaxServed: 10})
			s.join(t)
			if len(s.served()) != len(guids) {
				t.Errorf("limit %d: serves %v", limit, s.served())
			}
		})
	}
}

func TestCloseReportsOrdersThatAreNotJournaled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fails atomic.Bool
		errDisk := errors.New("disk failure")
		s := startSolo(t, failstore.NewFailstore(dssync.MutexWrap(datastore.NewMapDatastore()), func(string) error {
			if fails.Load() {
				return errDisk
			}
			return nil
		}), Config{MaxServed: 10})
		s.Queue.Add(Publish, ProvidersApp, idspace.ID{1})
		fails.Store(true)
		for range 2 { // Each call has the same result.
			if err := s.Close(); !errors.Is(err, overlay.ErrDatastore) || !errors.Is(err, errDisk) {
				t.Errorf("Close: %v", err)
			}
			fails.Store(false)
		}
	})
}

func TestDrainWithdrawsOnlyObjectsOfTheUser(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSolo(t, nil, Config{MaxServed: 10, InternalApps: []string{"internal"}})
		s.join(t)
		internal, user := pointers.Key{GUID: idspace.ID{1}, App: "internal"}, pointers.Key{GUID: idspace.ID{1}, App: "user"}
		if err := errors.Join(s.PublishVolatile(t.Context(), "publish", internal), s.PublishObject(t.Context(), user)); err != nil || !s.MayPublish(user.App) {
			t.Fatalf("before the drain: %v; may publish: %v", err, s.MayPublish(user.App))
		}
		s.node.BeginDrain()
		if _, err := s.Drain(t.Context(), Observer{}); err != nil || !slices.Equal(s.served(), []pointers.Key{internal}) {
			t.Errorf("serves %v, %v", s.served(), err)
		}
		if s.MayPublish(user.App) || !s.MayPublish(internal.App) {
			t.Error("a draining node must publish only for itself")
		}
	})
}

func TestDrainReportsEachObjectOfARun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startSolo(t, nil, Config{MaxServed: foreach.MinRun})
		s.join(t)
		guids := make([]idspace.ID, foreach.MinRun)
		for i := range guids {
			guids[i] = idspace.Hash(fmt.Append(nil, i))
		}
		_, err := s.PublishObjects(t.Context(), "user", slices.Values(guids), Observer{})
		var runs int
		s.node.P2P.Inspect(func(core node.View) { runs = len(core.Runs()) })
		if err != nil || runs == 0 {
			t.Fatalf("%d runs, %v", runs, err)
		}
		s.node.BeginDrain()
		reported := map[idspace.ID]int{}
		r, err := s.Drain(t.Context(), Observer{Each: func(g idspace.ID, _ error) { reported[g]++ }})
		if left := len(s.served()); err != nil || r.Done != len(guids) || left != 0 {
			t.Errorf("%d of %d objects are done, and %d still served: %v", r.Done, len(guids), left, err)
		}
		if i := slices.IndexFunc(guids, func(g idspace.ID) bool { return reported[g] != 1 }); i >= 0 {
			t.Errorf("object %d is reported %d times", i, reported[guids[i]])
		}
	})
}
