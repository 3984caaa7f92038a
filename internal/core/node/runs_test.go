package node_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

func newRunNet(t *testing.T, seed uint64, size int, limits pointers.Limits) *net {
	n := newNet(t, seed)
	n.config = func(c *node.Config) { c.Trusting, c.Pointers = true, limits }
	n.overlay(size)
	n.run(10 * time.Second)
	return n
}

// objects returns new objects. If digit is not negative, it is their first digit.
func (n *net) objects(count, digit int) (guids []idspace.ID) {
	for range count {
		g := guid(n.rng.Int())
		if digit >= 0 {
			g = idspace.Hex.WithDigit(g, 0, idspace.Digit(digit))
		}
		guids = append(guids, g)
	}
	return guids
}

func (n *net) list(app string, guids []idspace.ID, roots int) catalog.List {
	l := catalog.List{ID: catalog.ID(n.rng.Uint64()), App: app}
	var err error
	l.Objects, err = batch.BuildWhole(idspace.Hex, guids)
	if err == nil {
		l.Roots, err = batch.Roots(idspace.Hex, l.Objects, roots)
	}
	if err != nil {
		n.t.Fatal(err)
	}
	return l
}

func (h *host) publishRun(guids []idspace.ID) *env.Outcome {
	return h.do(3*time.Minute, func(c env.Call) env.Local {
		return &env.PublishRunRequest{Call: c, List: h.net.list("test", guids, 4), Deadline: h.deadline(2 * time.Minute)}
	})
}

// publishRuns publishes one run for each first digit.
func (h *host) publishRuns(each int) (all []idspace.ID) {
	h.net.t.Helper()
	for digit := range 16 {
		guids := h.net.objects(each, digit)
		if o := h.publishRun(guids); o.Status != env.OK {
			h.net.t.Fatalf("run %d: %v, %d missing", digit, o.Status, len(o.Missing))
		}
		all = append(all, guids...)
	}
	return all
}

// reboot starts a host again, with the given runs.
func (h *host) reboot(runs []catalog.Contents) {
	h.net.t.Helper()
	chain := lease.New([4]uint64{h.rng.Uint64()})
	anchor := chain.Anchor()
	cfg := node.Config{Self: h.id, Network: "test", Lease: chain, Segments: runs, Trace: h.trace()}
	h.crash()
	h.net.run(time.Second)
	h.sign(func(r *wire.NodeRecord) {
		r.Generation++
		r.Lease, cfg.Generation = anchor[:], r.Generation
	})
	cfg.Record = h.record
	h.net.config(&cfg)
	var err error
	if h.node, err = node.New(cfg); err != nil {
		h.net.t.Fatal(err)
	}
	h.down = false
	clear(h.timers)
	clear(h.open)
	h.node.Start(h)
	for _, other := range h.net.hosts {
		if other.open[h.id] {
			delete(other.open, h.id)
			other.local(&env.LinkClosed{Peer: h.id})
		}
	}
	h.net.join(h)
}

func (h *host) holds(g idspace.ID) bool {
	return len(h.node.Pointers().Live(pointers.Key{GUID: g, App: "test"}, h.Now(), 1)) > 0
}

// path returns the hosts from the server to the root of one of an object's keys.
func (h *host) path(g idspace.ID, salt int) []*host {
	next := h.node.Tables().Course(idspace.Hex.Salted(g, salt, 4)).To
	if next == h.id {
		return []*host{h}
	}
	return append([]*host{h}, h.net.byID[next].path(g, salt)...)
}

// wantPlaced checks, object by object, that the roots and their successors hold the objects.
func (h *host) wantPlaced(guids []idspace.ID) {
	h.net.t.Helper()
	for _, g := range guids {
		for salt := range 4 {
			path := h.path(g, salt)
			root := path[len(path)-1]
			for rank, id := range append([]idspace.ID{root.id}, root.node.Tables().Heirs(idspace.Hex.Salted(g, salt, 4), 2)...) {
				if !h.net.byID[id].holds(g) {
					h.net.t.Fatalf("%s lacks %s, and is number %d for salt %d", id.Short(), g.Short(), rank, salt)
				}
			}
		}
	}
	if s := h.node.RunStatus(); s.Unplaced+s.Restoring+len(s.Refusals) > 0 {
		h.net.t.Fatalf("status: %+v", s)
	}
}

func (n *net) wantGone(guids []idspace.ID) {
	n.t.Helper()
	for _, h := range n.hosts {
		if i := slices.IndexFunc(guids, h.holds); !h.down && i >= 0 {
			n.t.Fatalf("%s still holds %v", h.id.Short(), h.node.Pointers().Lookup(pointers.Key{GUID: guids[i], App: "test"}, n.hosts[0].id))
		}
	}
}

func TestRunsFollowThePathsOfPointers(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1, 2, 5, 16, 17, 50} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			n := newRunNet(t, uint64(size), size, pointers.Limits{})
			n.run(2 * time.Minute)
			server, total := n.hosts[0], 0
			for _, guids := range [][]idspace.ID{n.objects(2, -1), n.objects(300, -1), n.objects(300, 7)} {
				part, err := batch.Build(idspace.Hex, guids, 4)
				if err != nil {
					t.Fatal(err)
				}
				server.do(time.Minute, func(c env.Call) env.Local { return &env.PublishBatchRequest{Call: c, App: "pointers", Part: part} })
				if o := server.publishRun(guids); o.Status != env.OK {
					t.Fatal(o.Status)
				}
				// Tables keep changing, and the two follow at slightly different times.
				n.until(2*time.Minute, "the same holders", func() bool {
					n.run(3 * time.Second)
					return !slices.ContainsFunc(n.hosts, func(h *host) bool {
						return slices.ContainsFunc(guids, func(g idspace.ID) bool {
							return h.holds(g) != (h.node.Pointers().Find(pointers.Key{GUID: g, App: "pointers"}, server.id) != nil)
						})
					})
				})
				if o := n.hosts[size-1].send(guids[0], "hello"); o.Status != env.OK {
					t.Errorf("message: %v", o.Status)
				}
				total += len(guids)
			}
			if served := server.node.Status(n.now).Served; served != 2*total {
				t.Errorf("%d objects are served, want %d", served, 2*total)
			}
		})
	}
}

func TestRunOfTheLargestSize(t *testing.T) {
	t.Parallel()
	n := newRunNet(t, 1, 4, pointers.Limits{})
	guids := n.objects(wire.MaxItems, 3)
	n.hosts[0].publishRun(guids)
	n.run(10 * time.Second)
	n.hosts[0].wantPlaced(guids[:500])
	if n.sent[wire.KindDeposit] > 0 {
		t.Error("the run was sent as pointers")
	}
	for _, h := range n.hosts {
		if held := h.node.Pointers().Len(); held > len(guids) {
			t.Errorf("%s holds %d objects of %d", h.id.Short(), held, len(guids))
		}
	}
}

func TestRestartOfServerSendsNoObjects(t *testing.T) {
	t.Parallel()
	for _, graceful := range []bool{false, true} {
		for _, away := range []time.Duration{0, 10 * time.Minute} {
			n := newRunNet(t, 1, 3, pointers.Limits{})
			server := n.hosts[0]
			guids := server.publishRuns(50)
			server.unpublish(guids[0])
			n.run(5 * time.Second)
			runs, sent := server.node.Runs(), n.sent[wire.KindSlice]
			if graceful {
				server.do(time.Minute, func(c env.Call) env.Local { return &env.LeaveRequest{Call: c} })
				n.wantGone(guids)
			}
			server.crash()
			n.run(away)
			server.reboot(runs)
			n.run(10 * time.Second)
			server.wantPlaced(guids[1:])
			n.wantGone(guids[:1])
			if more := n.sent[wire.KindSlice] - sent; more > 0 {
				t.Errorf("graceful=%v, away for %v: %d bytes of slices", graceful, away, more)
			}
		}
	}
}

// The first hops are full long before the roots. They pass on what they cannot store.
func TestFullNodesForwardAndNeverVoteAbsent(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 0, sizetest.Of(1, 2, 2)), func(t *testing.T, seed uint64) {
		n := newRunNet(t, seed, 24, pointers.Limits{})
		server := n.hosts[0]
		guids := server.publishRuns(200)
		n.config = func(c *node.Config) {
			c.Trusting, c.Pointers = true, []pointers.Limits{{PerServer: 1}, {Bytes: 1}}[seed%2]
		}
		var full []*host
		for _, h := range n.hosts[1:] {
			if n.rng.IntN(3) > 0 {
				h.reboot(nil)
				full = append(full, h)
			}
		}
		n.config = func(c *node.Config) { c.Trusting = true }
		n.overlay(6)
		n.run(15 * time.Minute)
		unplaced := 0
		for _, g := range guids {
			lacking := 0
			for salt := range 4 {
				path := server.path(g, salt)
				if root := path[len(path)-1]; !root.holds(g) {
					lacking++
					if !slices.Contains(full, root) || !root.node.Pointers().MayLack(pointers.Key{GUID: g, App: "test"}, n.now) {
						t.Fatalf("root %s lacks %s; full: %v", root.id.Short(), g.Short(), slices.Contains(full, root))
					}
				}
			}
			unplaced += min(lacking/2, 1)
		}
		if s := server.node.RunStatus(); max(s.Unplaced-unplaced, unplaced-s.Unplaced) > len(guids)/20 || len(s.Refusals) == 0 {
			t.Errorf("%d objects are not placed, but the status is %+v", unplaced, s)
		}
		for _, h := range full {
			h.reboot(nil)
		}
		n.run(3 * time.Minute)
		server.wantPlaced(guids)
	})
}

// runHistory applies random steps to an overlay. Its model is the set of the first host's objects.
type runHistory struct {
	*net
	served, gone []idspace.ID
	last         []idspace.ID // the objects of the last run
}

func (m *runHistory) step() {
	server, other := m.hosts[0], m.hosts[1+m.rng.IntN(len(m.hosts)-1)]
	step := m.rng.IntN(10)
	m.t.Logf("%v: step %d, other %s", m.now, step, other.id.Short())
	switch step {
	case 0, 1:
		fresh := m.objects(2+m.rng.IntN(150), m.rng.IntN(32)-16)
		m.publish(slices.Concat(fresh, m.served[:m.rng.IntN(len(m.served)+1)], m.gone[:len(m.gone)/2]))
	case 2:
		m.publish(m.last)
	case 3, 4:
		m.withdraw(min([]int{1, 2, 60, 1000}[m.rng.IntN(4)], len(m.served)))
	case 5:
		m.join(m.add())
	case 6:
		if len(m.alive()) > 3 {
			other.crash()
			m.run(2 * time.Minute)
		}
	case 7:
		other.reboot(nil)
	case 8:
		server.reboot(server.node.Runs())
		m.run(10 * time.Second)
	case 9:
		m.run(time.Duration(m.rng.IntN(70)) * time.Minute)
	}
}

func (m *runHistory) publish(guids []idspace.ID) {
	if o := m.hosts[0].publishRun(guids); o.Status != env.OK {
		m.t.Fatalf("publish: %v, %d of %d missing", o.Status, len(o.Missing), len(guids))
	}
	again := func(g idspace.ID) bool { return slices.Contains(guids, g) }
	m.served, m.gone, m.last = append(slices.DeleteFunc(m.served, again), guids...), slices.DeleteFunc(m.gone, again), guids
	m.rng.Shuffle(len(m.served), func(i, j int) { m.served[i], m.served[j] = m.served[j], m.served[i] })
}

func (m *runHistory) withdraw(count int) {
	if count == 0 {
		return
	}
	part, err := batch.Build(idspace.Hex, m.served[:count], 4)
	if err != nil {
		m.t.Fatal(err)
	}
	m.hosts[0].do(time.Minute, func(c env.Call) env.Local { return &env.UnpublishBatchRequest{Call: c, App: "test", Part: part} })
	m.gone, m.served = append(m.gone, m.served[:count]...), m.served[count:]
}

func TestRunsMatchModel(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 0, sizetest.Of(2, 2, 8)), func(t *testing.T, seed uint64) {
		m := &runHistory{net: newRunNet(t, seed, 2+int(seed*7%23), pointers.Limits{})}
		m.publish(m.objects(200, -1))
		for range 3 {
			m.loss = 0.02 * float64(seed/2%2)
			for range 6 {
				m.step()
			}
			m.loss = 0
			m.run(4 * time.Minute)
			m.hosts[0].wantPlaced(m.served)
			m.wantGone(m.gone)
		}
		m.withdraw(len(m.served))
		m.run(65 * time.Minute)
		for _, h := range m.hosts {
			if s := h.node.Pointers(); !h.down && (h.node.Check() != nil || s.NumRuns()+s.Stats().Memory+s.Len() > 0) {
				t.Errorf("%s keeps %d runs, %+v: %v", h.id.Short(), s.NumRuns(), s.Stats(), h.node.Check())
			}
		}
	})
}
