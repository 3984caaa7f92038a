package node_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

func (h *host) withdrawal(c env.Call, guids []idspace.ID) env.Local {
	if len(guids) == 1 {
		return &env.UnpublishRequest{Call: c, App: "test", GUID: guids[0], Deadline: h.deadline(time.Minute)}
	}
	part, err := batch.Build(idspace.Hex, guids, 4)
	if err != nil {
		h.net.t.Fatal(err)
	}
	return &env.UnpublishBatchRequest{Call: c, App: "test", Part: part, Deadline: h.deadline(time.Minute)}
}

// withdraw withdraws objects, and reports whether that took tombstones.
func (h *host) withdraw(guids []idspace.ID) (tombstones bool) {
	h.net.t.Helper()
	o := h.do(2*time.Minute, func(c env.Call) env.Local { return h.withdrawal(c, guids) })
	if o.Status != env.OK || len(o.Missing)+len(o.Superseded) > 0 {
		h.net.t.Fatalf("withdrawal: %v, %d missing, %d superseded", o.Status, len(o.Missing), len(o.Superseded))
	}
	return h.hasTombstone(guids[0])
}

func (h *host) hasTombstone(g idspace.ID) bool {
	return len(h.node.Pointers().Tombstones(pointers.Key{GUID: g, App: "test"}, h.Now(), 1)) > 0
}

// newRemovalNet returns a stable overlay whose first host has published a run.
func newRemovalNet(t *testing.T, seed uint64, size int) (n *net, server *host, guids []idspace.ID) {
	n = newRunNet(t, seed, size, pointers.Limits{})
	server, guids = n.hosts[0], n.objects(400, -1)
	server.publishRun(guids)
	n.run(3 * time.Minute)
	return n, server, guids
}

func TestRemovalLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1, 2, 6, 20} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			n, server, guids := newRemovalNet(t, 1, size)
			for _, count := range []int{1, 2, 396, 1} {
				if server.withdraw(guids[:count]) {
					t.Errorf("tombstones for %d of %d objects", count, len(guids))
				}
				n.wantGone(guids[:count])
				guids = guids[count:]
				server.wantPlaced(guids)
			}
			n.run(time.Minute)
			for _, h := range n.hosts {
				if s := h.node.Pointers(); s.NumRuns()+s.Len()+s.Stats().Memory > 0 || h.node.Check() != nil {
					t.Errorf("%s keeps %d runs, %+v: %v", h.id.Short(), s.NumRuns(), s.Stats(), h.node.Check())
				}
			}
		})
	}
}

// moveKeysWithout adds hosts, and loses one kind of frames while the former holders are released.
func (n *net) moveKeysWithout(kind wire.Kind) {
	for range 3 {
		n.join(n.add())
	}
	n.run(8 * time.Second)
	n.drops = kind
	n.run(20 * time.Second)
	n.drops = 0
}

func TestRemovalKeepsTombstonesWhileNeeded(t *testing.T) {
	t.Parallel()
	distrust := func(n *net) { n.config = func(*node.Config) {} }
	for name, c := range map[string]struct {
		event   func(n *net, server *host, guids []idspace.ID)
		lasting bool
	}{
		"open server":    {func(n *net, s *host, _ []idspace.ID) { distrust(n); s.reboot(s.node.Runs()) }, true},
		"open holder":    {func(n *net, _ *host, _ []idspace.ID) { distrust(n); n.overlay(1) }, true},
		"lost ends":      {func(n *net, _ *host, _ []idspace.ID) { n.moveKeysWithout(wire.KindOffer) }, false},
		"lost receipts":  {func(n *net, _ *host, _ []idspace.ID) { n.moveKeysWithout(wire.KindReceipt) }, false},
		"holder crash":   {func(n *net, _ *host, _ []idspace.ID) { n.hosts[1].crash() }, false},
		"holder restart": {func(n *net, _ *host, _ []idspace.ID) { n.hosts[1].reboot(nil) }, false},
		"server restart": {func(_ *net, s *host, _ []idspace.ID) { s.reboot(s.node.Runs()) }, false},
		"lost journal":   {func(_ *net, s *host, gs []idspace.ID) { s.reboot(nil); s.publishRun(gs[:300]) }, false},
		"merge":          {func(_ *net, s *host, gs []idspace.ID) { s.publishRun(gs[:300]) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			n, server, guids := newRemovalNet(t, 1, 6)
			c.event(n, server, guids)
			n.run(time.Minute)
			if !server.withdraw(guids[:50]) {
				t.Error("no tombstones after a minute")
			}
			n.run(5 * time.Minute)
			if got := server.withdraw(guids[50:100]); got != c.lasting {
				t.Errorf("tombstones after six minutes: %v", got)
			}
			n.wantGone(guids[:100])
		})
	}
}

func TestRemovalAfterKeysHaveMoved(t *testing.T) {
	t.Parallel()
	for _, size := range []int{2, 6, 20} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			n, server, guids := newRemovalNet(t, 1, size)
			n.overlay(3)
			n.run(30 * time.Second)
			if server.withdraw(guids[:200]) {
				t.Error("tombstones, although all former holders are reachable")
			}
			n.wantGone(guids[:200])
		})
	}
}

// An overlay that triples replaces many neighbors, which are still alive. With seed 6, two holders
// offer each other keys during the removal. A removal may time out if a route changes meanwhile,
// because the new next hop must first pull the run.
func TestRemovalAfterNeighborsAreReplaced(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 6, sizetest.Of(1, 1, 20)), func(t *testing.T, seed uint64) {
		n, server, guids := newRemovalNet(t, seed, 16)
		n.overlay(32)
		n.run(30 * time.Second)
		paths := func() (all []*host) {
			for _, g := range guids {
				for salt := range 4 {
					all = append(all, server.path(g, salt)...)
				}
			}
			return all
		}
		before, began := paths(), n.now
		tombstones := server.withdraw(guids[:200])
		timedOut := n.now.Sub(began) >= 900*time.Millisecond
		if tombstones && (!timedOut || slices.Equal(before, paths())) {
			t.Error("tombstones, although all former holders are reachable")
		}
		n.wantGone(guids[:200])
	})
}

func TestDelayedOfferDoesNotReviveCopies(t *testing.T) {
	t.Parallel()
	n, server, guids := newRemovalNet(t, 1, 6)
	for range 3 {
		n.join(n.add())
	}
	n.run(5 * time.Second)
	n.replay = 12 * time.Second // until after the former holders have been released
	server.withdraw(guids[:200])
	n.replay = 0
	n.run(14 * time.Second)
	if server.withdraw(guids[200:399]) {
		t.Fatal("tombstones hide the result")
	}
	n.wantGone(guids[200:399])
}

func TestRemovalDoesNotWaitForLostHolder(t *testing.T) {
	t.Parallel()
	for _, why := range []env.DownReason{env.Dead, env.Left, env.CutOff} {
		n, server, guids := newRemovalNet(t, 1, 3)
		n.hosts[1].away = true
		server.local(&env.Down{Peer: n.hosts[1].id, Why: why})
		server.local(server.withdrawal(1, guids))
		n.run(100 * time.Millisecond)
		if !server.hasTombstone(guids[0]) {
			t.Errorf("%v: no tombstones yet", why.State())
		}
	}
}

// A holder that has missed the first withdrawal has no part in the second.
func TestTombstoneOutlastsLaterRun(t *testing.T) {
	t.Parallel()
	n, server, guids := newRemovalNet(t, 1, 6)
	n.hosts[1].crash()
	server.withdraw(guids[:200])
	n.run(10 * time.Minute)
	holders := slices.DeleteFunc(slices.Clone(n.hosts), func(h *host) bool { return h.down || !h.hasTombstone(guids[0]) })
	server.publishRun(guids[:200])
	n.run(time.Minute)
	server.withdraw(guids[:200])
	if len(holders) < 2 || slices.ContainsFunc(holders, func(h *host) bool { return !h.hasTombstone(guids[0]) }) {
		t.Errorf("not all of %d nodes keep the tombstone", len(holders))
	}
}

func TestRemovalFallbackSparesRepublishedObjects(t *testing.T) {
	t.Parallel()
	for _, canceled := range []bool{false, true} {
		n, server, guids := newRemovalNet(t, 1, 6)
		n.hosts[1].crash()
		const call = 1
		server.local(server.withdrawal(call, guids))
		if canceled {
			server.local(&env.Cancel{Call: call})
		}
		server.publish(guids[0])
		n.run(time.Minute)
		if o := server.outcomes[call]; (o == nil) != canceled || (o != nil && !slices.Equal(o.Superseded, guids[:1])) {
			t.Errorf("canceled=%v: outcome %+v", canceled, o)
		}
		if !server.hasTombstone(guids[1]) || server.node.Pointers().NumRuns() > 0 {
			t.Errorf("canceled=%v: the removal has not fallen back", canceled)
		}
		server.wantPlaced(guids[:1])
	}
}

// Whatever has happened before a withdrawal, either it leaves tombstones, or no node has its
// objects when it ends. That includes the nodes that are cut off.
func TestRemovalMissesNoCopy(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 0, sizetest.Of(2, 2, 60)), func(t *testing.T, seed uint64) {
		n, server, guids := newRemovalNet(t, seed, 5+int(seed*7%20))
		for some := range slices.Chunk(guids, 40) {
			other, step := n.hosts[1+n.rng.IntN(len(n.hosts)-1)], n.rng.IntN(6)
			switch step {
			case 0:
				n.join(n.add())
			case 1:
				other.reboot(nil)
			case 2:
				server.reboot(server.node.Runs())
			case 3:
				other.away = true
			case 4:
				n.moveKeysWithout(wire.KindOffer)
			}
			pause := []time.Duration{0, 2, 12, 50, 150, 300}[n.rng.IntN(6)] * time.Second
			n.run(pause)
			tombstones := server.withdraw(some)
			t.Logf("step %d, other %s, pause %v: tombstones=%v", step, other.id.Short(), pause, tombstones)
			if !tombstones {
				n.wantGone(some)
			}
			if other.away {
				other.away = false
				other.reboot(nil)
			}
			n.run(time.Duration(n.rng.IntN(5)) * time.Minute)
		}
		n.run(3 * time.Minute)
		n.wantGone(guids)
	})
}
