package world_test

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// line is a topology with the places on a line. The minimum delay is one millisecond.
type line struct{}

func (line) OneWay(a, b int) time.Duration {
	return time.Millisecond + time.Duration(max(a-b, b-a)%97)*time.Millisecond/2
}

func perfect(seed uint64) world.Config {
	return world.Config{Seed: seed, Network: "test", Delays: line{}}
}

var shape = world.Settled{Space: idspace.Hex, PerSlot: 3, LeafSide: 8, Cap: 160}

func settled(t testing.TB, cfg world.Config, nodes int) *world.World {
	t.Helper()
	sizetest.SuggestTrace(t)
	w := world.New(cfg)
	for i := range nodes {
		if _, err := w.Add(world.Birth{Place: i}); err != nil {
			t.Fatal(err)
		}
	}
	w.Settle(w.Hosts(), shape)
	return w
}

// grown returns a world whose nodes have joined one after another.
func grown(t testing.TB, cfg world.Config, nodes int) *world.World {
	t.Helper()
	sizetest.SuggestTrace(t)
	w := world.New(cfg)
	joined := 0
	w.Hooks.Outcome = func(_ *world.Host, o *env.Outcome) {
		if o.Status == env.OK {
			joined++
		}
	}
	for i := range nodes {
		h, err := w.Add(world.Birth{Place: i})
		if err != nil {
			t.Fatal(err)
		}
		join := &env.JoinRequest{Call: 1}
		if i > 0 {
			join.Seeds = []idspace.ID{w.Hosts()[0].ID()}
		}
		h.Request(join)
		if err := w.Until(30*time.Second, 10*time.Millisecond, func() bool { return joined > i }); err != nil {
			t.Fatalf("join of node %d: %v", i, err)
		}
	}
	return w
}

// wrongRoots routes to random keys and counts the routes that do not end at the true root. Like a
// real request, a route waits when all possible next hops are suspects.
func wrongRoots(w *world.World, keys int) (wrong int) {
	var live []*world.Host
	var ids []idspace.ID
	for _, h := range w.Hosts() {
		if !h.Down() {
			live, ids = append(live, h), append(ids, h.ID())
		}
	}
	rng := rand.New(rand.NewPCG(1, 1))
	for range keys {
		key := idspace.Hash(fmt.Append(nil, rng.Uint64()))
		h := live[rng.IntN(len(live))]
		for range wire.MaxHops {
			hop := h.Node().NextHop(key)
			if hop.Wait {
				w.Run(time.Second)
				continue
			}
			if hop.Rule == wire.Rule_RULE_ROOT || w.Host(hop.To).Down() {
				break
			}
			h = w.Host(hop.To)
		}
		if h.ID() != surrogate.Root(idspace.Hex, ids, key) {
			wrong++
		}
	}
	return wrong
}

func TestSettledOverlayStaysCorrect(t *testing.T) {
	for _, nodes := range []int{1, 2, 3, 20, 300} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			w := settled(t, perfect(1), nodes)
			for range 3 {
				if wrong := wrongRoots(w, 300); wrong > 0 {
					t.Errorf("after %v: %d of 300 routes miss the root", w.Elapsed(), wrong)
				}
				for _, h := range w.Hosts() {
					if err := h.Node().Check(); err != nil {
						t.Fatalf("%v: %v", h, err)
					}
				}
				w.Run(20 * time.Second)
			}
			if dials := w.Totals().Dials; dials > uint64(nodes)*8 {
				t.Errorf("%d dials in a minute of an overlay of %d nodes that was settled", dials, nodes)
			}
		})
	}
}

func TestSameSeedSameRun(t *testing.T) {
	run := func(cfg world.Config, threads int) uint64 {
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(threads))
		w := settled(t, cfg, 60)
		w.After(time.Second, func() { w.Crash(w.Hosts()[7]) })
		w.Run(20 * time.Second)
		return w.Hash()
	}
	for _, codec := range []world.Codec{world.Real, world.None} {
		cfg := perfect(1)
		cfg.Codec, cfg.Loss, cfg.Jitter = codec, 0.01, 0.2
		other := cfg
		other.Seed = 2
		if run(cfg, 1) != run(cfg, 2) {
			t.Errorf("codec %d: two runs of one seed differ", codec)
		}
		if run(cfg, 1) == run(other, 1) {
			t.Errorf("codec %d: runs of two seeds do not differ", codec)
		}
	}
}

func TestJoinUnderNetworkFaults(t *testing.T) {
	for name, change := range map[string]func(*world.Config){
		"perfect":   func(*world.Config) {},
		"datagrams": func(c *world.Config) { c.Transport = world.Datagram; c.Loss, c.Reorder, c.Duplicate = 0.02, 0.1, 0.05 },
		"stream":    func(c *world.Config) { c.Loss, c.Jitter = 0.02, 0.3 },
		"slow":      func(c *world.Config) { c.Bandwidth = 256e3 },
		"unencoded": func(c *world.Config) { c.Codec = world.None },
	} {
		t.Run(name, func(t *testing.T) {
			cfg := perfect(3)
			change(&cfg)
			w := grown(t, cfg, 30)
			w.Run(40 * time.Second)
			if wrong := wrongRoots(w, 200); wrong > 0 {
				t.Errorf("%d of 200 routes miss the root", wrong)
			}
		})
	}
}

// TestJoinWithSmallRecordCache grows an overlay whose nodes meet many more peers than they can
// cache records for. They must not evict the records of neighbors, or of candidates that are still
// being probed.
func TestJoinWithSmallRecordCache(t *testing.T) {
	cfg := perfect(4)
	cfg.Node = func(n *node.Config) { n.Membership.Known = 4 }
	w := grown(t, cfg, 60)
	w.Run(40 * time.Second)
	if wrong := wrongRoots(w, 200); wrong > 0 {
		t.Errorf("%d of 200 routes miss the root", wrong)
	}
}

func TestStreamsKeepTheirOrderAndLoseNothing(t *testing.T) {
	order := func(transport world.Transport) (overtaken, came int) {
		cfg := perfect(5)
		cfg.Transport, cfg.Loss, cfg.Jitter = transport, 0.2, 3
		w := settled(t, cfg, 2)
		from, to := w.Hosts()[0], w.Hosts()[1]
		last := -1
		for i := range 100 {
			sent := i
			w.After(time.Duration(i)*time.Millisecond, func() {
				world.SendRaw(from, to, &wire.Records{Records: []*wire.SignedRecord{{Payload: []byte{byte(sent)}, PayloadType: []byte("x")}}})
			})
		}
		w.Hooks.Arrived = func(_, _ *world.Host, m wire.Message) {
			if r, ok := m.(*wire.Records); ok && len(r.Records) == 1 && len(r.Records[0].Payload) == 1 {
				if n := int(r.Records[0].Payload[0]); n < last {
					overtaken++
				} else {
					last = n
				}
				came++
			}
		}
		w.Run(20 * time.Second)
		return overtaken, came
	}
	if overtaken, came := order(world.Stream); overtaken > 0 || came != 100 {
		t.Errorf("stream: %d of 100 arrived, %d out of order", came, overtaken)
	}
	if overtaken, came := order(world.Datagram); overtaken == 0 || came > 95 || came < 60 {
		t.Errorf("datagrams at 20 %% loss: %d of 100 arrived, %d out of order", came, overtaken)
	}
}

func TestRestartKeepsIdentity(t *testing.T) {
	w := settled(t, perfect(8), 40)
	old := w.Hosts()[5]
	w.Crash(old)
	w.Run(5 * time.Second)
	h, err := w.Add(world.Birth{Again: old})
	if err != nil {
		t.Fatal(err)
	}
	if h.ID() != old.ID() || h.Place() != old.Place() || w.Host(old.ID()) != h {
		t.Errorf("%v came back as %v", old, h)
	}
	h.Request(&env.JoinRequest{Call: 1, Seeds: []idspace.ID{w.Hosts()[0].ID()}})
	w.Run(60 * time.Second)
	if wrong := wrongRoots(w, 300); wrong > 0 || !h.Node().Active() {
		t.Errorf("active %v, %d of 300 routes miss the root", h.Node().Active(), wrong)
	}
}

func TestPartitionsCutAndHeal(t *testing.T) {
	w := settled(t, perfect(9), 40)
	w.Partition(func(place int) bool { return place < 20 })
	w.Run(time.Minute)
	for _, h := range w.Hosts() {
		for _, nb := range h.Node().Status(h.Now()).LeafSet {
			if (w.Host(nb).Place() < 20) != (h.Place() < 20) {
				t.Fatalf("%v keeps %v of the other side", h, w.Host(nb))
			}
		}
	}
}

func TestStalledNodesAreLateNotDead(t *testing.T) {
	w := settled(t, perfect(10), 30)
	h := w.Hosts()[3]
	w.Stall(h, 300*time.Millisecond)
	w.Run(30 * time.Second)
	if wrong := wrongRoots(w, 300); wrong > 0 {
		t.Errorf("%d of 300 routes miss the root after a stall", wrong)
	}
}

func benchmark(b *testing.B, codec world.Codec) {
	cfg := perfect(1)
	cfg.Codec = codec
	w := settled(b, cfg, 1000)
	w.Run(10 * time.Second)
	before := w.Events()
	b.ReportAllocs()
	b.ResetTimer()
	for b.Loop() {
		w.Run(100 * time.Millisecond)
	}
	b.ReportMetric(float64(w.Events()-before)/b.Elapsed().Seconds(), "events/s")
}

// BenchmarkMaintenance runs an overlay of 1 000 nodes without requests.
func BenchmarkMaintenance(b *testing.B) {
	b.Run("real", func(b *testing.B) { benchmark(b, world.Real) })
	b.Run("none", func(b *testing.B) { benchmark(b, world.None) })
}

// BenchmarkHeap measures the memory of one node in a settled overlay of 2 000, with its share of
// the network's queues.
func BenchmarkHeap(b *testing.B) {
	for b.Loop() {
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		w := settled(b, perfect(1), 2000)
		w.Run(5 * time.Second)
		runtime.GC()
		runtime.ReadMemStats(&after)
		b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/2000, "B/node")
		runtime.KeepAlive(w)
	}
}
