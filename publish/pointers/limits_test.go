package pointers_test

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

func TestLimitIsReportedOnRefusal(t *testing.T) {
	size := longLived("0", "s").size() + sizeOfServer("s")
	for limit, limits := range map[wire.Limit]pointers.Limits{
		wire.Limit_LIMIT_SERVER: {PerServer: 1}, wire.Limit_LIMIT_NODE: {PerNode: 1}, wire.Limit_LIMIT_BYTES: {Bytes: size},
	} {
		s := pointers.New(idspace.ID{}, limits)
		mustPut(t, s, longLived("0", "s"), 0, pointers.Stored)
		if r := mustPut(t, s, longLived("1", "s"), 0, pointers.Full); r.Limit != limit {
			t.Errorf("%+v: refused because of %v", limits, r.Limit)
		}
	}
	s := pointers.New(idspace.ID{}, pointers.Limits{PerObject: 1})
	mustPut(t, s, longLived("0", "s"), 0, pointers.Stored)
	far := longLived("0", "far")
	far.latency = time.Second
	if r := mustPut(t, s, far, 0, pointers.Full); r.Limit != wire.Limit_LIMIT_OBJECT {
		t.Errorf("a second server of an object: refused because of %v", r.Limit)
	}
}

func TestLimitBytes(t *testing.T) {
	size := longLived("0", "s").size()
	limits := pointers.Limits{Bytes: 10*size + sizeOfServer("s")}
	s := pointers.New(idspace.ID{}, limits)
	refused := 0
	for i := range 20 {
		d := longLived(fmt.Sprint(i), "s")
		d.from = fmt.Sprint(i)
		if r := s.Put(d.deposit(t, s), 0); r.Kind == pointers.Full {
			refused++
		}
		mustCheck(t, s)
	}
	got := s.Stats()
	if got.Bytes > limits.Bytes || got.Bytes < limits.Bytes/2 || int(got.Refused) != refused || refused == 0 {
		t.Fatalf("%+v, %d refused", got, refused)
	}
	t.Logf("%d of %d bytes", got.Bytes, limits.Bytes)
}

// Node records count against the byte limit, because an attacker can invent servers with large
// records.
func TestLimitBytesCountsNodeRecords(t *testing.T) {
	const many = 1000
	each := longLived("x", "s0").size() + sizeOfServer("s0")
	s := pointers.New(named("me"), pointers.Limits{Bytes: 50 * each, PerObject: many})
	for i := range many {
		d := longLived("x", fmt.Sprint("s", i))
		d.from = fmt.Sprint(i % 7)
		s.Put(d.deposit(t, s), 0)
		mustCheck(t, s)
	}
	if got := s.Stats(); got.Bytes > 50*each || got.Servers > 51 || got.Servers < 40 {
		t.Errorf("%+v, %d bytes allowed", got, 50*each)
	}
	// Replacing the records of known servers with larger ones must not exceed the limit either.
	before := s.Stats().Bytes
	for i := range many {
		sv := s.Server(wire.ServerRefTo(named(fmt.Sprint("s", i))))
		if sv == nil {
			continue
		}
		longer := nodeRecord(fmt.Sprint("s", i), 2)
		longer.Signature = append(longer.Signature, make([]byte, 2000)...)
		node, err := longer.Node()
		if err != nil {
			t.Fatal(err)
		}
		s.UpdateServer(sv.ID, longer, node)
		mustCheck(t, s)
	}
	if got := s.Stats(); got.Bytes > 50*each || got.Bytes < before {
		t.Errorf("after longer records: %+v, %d bytes allowed", got, 50*each)
	}
}

// A flooding neighbor can use no more capacity than remains free, so other neighbors always find
// space.
func TestLimitPerNeighbor(t *testing.T) {
	const limit = 240
	s := pointers.New(named("me"), pointers.Limits{PerNode: limit})
	for _, flooder := range []string{"a", "b", "c"} {
		before, last := s.Len(), pointers.Result{}
		for i := range 2 * limit {
			d := longLived(fmt.Sprint(i), fmt.Sprint(flooder, i))
			d.from = flooder
			last = s.Put(d.deposit(t, s), 0)
		}
		mustCheck(t, s)
		t.Logf("%s stored %d of %d pointers", flooder, s.Len()-before, limit)
		if last.Kind != pointers.Full || last.Limit != wire.Limit_LIMIT_PEER || s.Len()-before > limit-s.Len()+1 {
			t.Errorf("%s stored %d pointers, leaving %d free; last result %v, %v", flooder, s.Len()-before, limit-s.Len(), last.Kind, last.Limit)
		}
	}
	d := longLived("mine", "honest")
	d.from = "somebody else"
	mustPut(t, s, d, 0, pointers.Stored)
	// A stored pointer can still be renewed by a neighbor that has reached its limit.
	d.from, d.sequence = "a", 5
	mustPut(t, s, d, 0, pointers.Renewed)
}

// A neighbor that floods an object with fake servers cannot evict the pointers that other neighbors
// have sent, even by claiming very low latencies.
func TestEvictionResistsFlooding(t *testing.T) {
	s := pointers.New(named("me"), pointers.Limits{PerObject: 16})
	for i := range 8 {
		d := longLived("x", fmt.Sprint("honest", i))
		d.from, d.latency = fmt.Sprint("peer", i/2), time.Second
		mustPut(t, s, d, 0, pointers.Stored)
	}
	fake := make(map[idspace.ID]bool)
	for i := range 1000 {
		d := longLived("x", fmt.Sprint("made up", i))
		fake[named(d.server)] = true
		d.from, d.latency = "flooder", time.Duration(1000-i)
		s.Put(d.deposit(t, s), 0)
		// The flooder also resends the honest pointers, to become one of their senders.
		if i%8 == 0 {
			d = longLived("x", fmt.Sprint("honest", i/8%8))
			d.from = "flooder"
			s.Put(d.deposit(t, s), 0)
		}
		mustCheck(t, s)
	}
	honest := func() {
		t.Helper()
		for i := range 8 {
			if s.Find(keyOf("x", "a"), named(fmt.Sprint("honest", i))) == nil {
				t.Errorf("honest server %d was evicted", i)
			}
		}
	}
	honest()
	// A neighbor that has sent few pointers evicts one of the flooder's.
	late := longLived("x", "late")
	late.from = "peer9"
	if r := mustPut(t, s, late, 0, pointers.Stored); r.Evicted == nil || !fake[r.Evicted.Server.ID] {
		t.Errorf("evicted %v, want a pointer of the flooder", r.Evicted)
	}
	honest()
}

// Replacing a small record with a large one must not bypass the byte limit.
func TestLimitBytesOnRenewal(t *testing.T) {
	small, large := longLived("x", "s1"), longLived("x", "s1")
	large.padding, large.sequence = 1000, 3
	limits := pointers.Limits{Bytes: small.size() + 500, PerObject: 1}
	s := pointers.New(named("s0"), limits)
	p := mustPut(t, s, small, 0, pointers.Stored).Pointer
	mustPut(t, s, large, 0, pointers.Full)
	if _, ok := s.Renew(large.deposit(t, s), 0); ok || p.Sequence() != (pointers.Sequence{Generation: 1}) {
		t.Errorf("renewed by a record of %d bytes where %d are allowed", large.size(), limits.Bytes)
	}
	small.latency = time.Second
	s = pointers.New(named("s0"), limits)
	mustPut(t, s, small, 0, pointers.Stored)
	large.server = "s2"
	mustPut(t, s, large, 0, pointers.Full)
}

func TestLimitsExemptOwnObjects(t *testing.T) {
	s := pointers.New(named("s0"), pointers.Limits{Bytes: longLived("x", "s1").size() + sizeOfServer("s1"), PerNode: 1, PerServer: 1, PerObject: 1})
	for i := range 20 {
		d := longLived(fmt.Sprint(i), "s0")
		d.until, d.padding = 1<<62, 100*i
		mustPut(t, s, d, 0, pointers.Stored)
	}
	mustPut(t, s, longLived("x", "s1"), 0, pointers.Stored)
	mustPut(t, s, longLived("y", "s1"), 0, pointers.Full)
}

// The salt is not covered by the signature, so any node can deposit one record under every possible
// salt. The number of stored placements must stay bounded.
func TestLimitPlacements(t *testing.T) {
	const limit = 8 * 100
	s := pointers.New(idspace.ID{}, pointers.Limits{PerNode: 100})
	placed := 0
	for peer := range 100 {
		for roots := 1; roots <= wire.MaxRoots; roots++ {
			for salt := range roots {
				d := longLived("x", "s")
				d.from, d.salt, d.roots = fmt.Sprint(peer), salt, roots
				if r := s.Put(d.deposit(t, s), 0); r.Fresh {
					placed++
				}
			}
		}
		if of := (peer + 1) * wire.MaxRoots; placed > min(of, limit) || (of <= limit/2 && placed != of) {
			t.Fatalf("%d placements from %d peers, at most %d allowed", placed, peer+1, min(of, limit))
		}
	}
	if placed < limit-1 {
		t.Fatalf("%d placements, want about %d", placed, limit)
	}
	mustCheck(t, s)
	mustPut(t, s, longLived("y", "s"), 0, pointers.Full)
	// An existing placement can still be renewed at the limit.
	again := longLived("x", "s")
	again.from, again.roots, again.sequence = "0", 1, 1
	mustPut(t, s, again, 0, pointers.Renewed)
	if got := len(s.Sorted()[0].PlacementList()); got != placed {
		t.Fatalf("%d placements after the renewal", got)
	}
}

// A new pointer to a dead server, which lookups would not return, must not evict a live pointer.
func TestEvictionNotCausedByDeadServer(t *testing.T) {
	s := pointers.New(named("s0"), pointers.Limits{PerObject: 1})
	far, near := longLived("x", "far"), longLived("x", "near")
	far.latency = time.Second
	mustPut(t, s, far, 0, pointers.Stored)
	mustPut(t, s, longLived("another", "near"), 0, pointers.Stored)
	s.HidePointers(named("near"), 5)
	mustPut(t, s, near, 6, pointers.Full)
	s.RestorePointers(s.Server(wire.ServerRefTo(named("near"))), 7)
	if r := mustPut(t, s, near, 8, pointers.Stored); r.Evicted == nil || r.Evicted.Server.ID != named("far") {
		t.Fatalf("evicted %v", r.Evicted)
	}
}

// If two server IDs have the same truncated form (wire.ServerRef), the second server's pointer is
// refused and evicts nothing.
func TestServerRefCollision(t *testing.T) {
	s := pointers.New(named("s0"), pointers.Limits{PerObject: 1})
	far := longLived("x", "far")
	far.latency = time.Second
	mustPut(t, s, far, 0, pointers.Stored)
	mustPut(t, s, longLived("y", "s1"), 0, pointers.Stored)
	d := longLived("x", "s1").deposit(t, s)
	twin := d.Server.ID
	twin[idspace.Size-1] ^= 1
	d.Record.Server = twin[:]
	d.Server = s.UpdateServer(twin, d.Server.Record, &wire.NodeRecord{})
	if r := s.Put(d, 0); r.Kind != pointers.Full || s.Stats().Evicted != 0 || s.Find(far.key(), named("far")) == nil {
		t.Fatalf("%v, %+v", r.Kind, s.Stats())
	}
	mustCheck(t, s)
}

// Tombstones do not count against the limits for live pointers, so a server can publish and
// withdraw its full quota repeatedly.
func TestTombstonesHaveSeparateLimits(t *testing.T) {
	const limit = 20
	s := pointers.New(idspace.ID{}, pointers.Limits{PerServer: limit, PerNode: 5 * limit})
	for round := range uint64(30) {
		for i := range limit {
			d := longLived(fmt.Sprint(round, ".", i), "s")
			d.sequence = 2*round + 1
			mustPut(t, s, d, 0, pointers.Stored)
		}
		refused := longLived("one more", "s")
		mustPut(t, s, refused, 0, pointers.Full)
		for i := range limit {
			d := longLived(fmt.Sprint(round, ".", i), "s")
			d.sequence, d.withdrawn = 2*round+2, true
			mustPut(t, s, d, 0, pointers.Renewed)
		}
		mustCheck(t, s)
	}
	if n := s.Len(); n > 5*limit || n < 4*limit {
		t.Errorf("%d tombstones are left, at most %d allowed", n, 5*limit)
	}
	if s.Find(keyOf("29.0", "a"), named("s")) == nil {
		t.Error("the newest tombstones were deleted")
	}
}

// The withdrawal of a stored pointer succeeds whichever limit is reached. The withdrawal of an
// unknown pointer may be dropped, but is never reported as Full.
func TestWithdrawalIsNeverRefused(t *testing.T) {
	size := longLived("0", "s").size()
	for name, limits := range map[string]pointers.Limits{
		"server": {PerServer: 1}, "object": {PerObject: 1}, "node": {PerNode: 1}, "bytes": {Bytes: size + sizeOfServer("s")},
	} {
		s := pointers.New(idspace.ID{}, limits)
		mustPut(t, s, longLived("0", "s"), 0, pointers.Stored)
		gone := longLived("0", "s")
		gone.sequence, gone.withdrawn, gone.padding, gone.from = 1, true, 100, "somebody else"
		mustPut(t, s, gone, 0, pointers.Renewed)
		mustCheck(t, s)
		for i := range 3 {
			other := longLived(fmt.Sprint("never published ", i), "s")
			other.withdrawn = true
			if r := s.Put(other.deposit(t, s), 0); r.Kind != pointers.Stored && r.Kind != pointers.NotHeld {
				t.Errorf("%s: %v", name, r.Kind)
			}
			mustCheck(t, s)
		}
	}
}

// The last remaining tombstone is kept even if it alone exceeds the byte limit for tombstones.
func TestTombstoneLimitKeepsLastOne(t *testing.T) {
	large := longLived("x", "s1")
	large.withdrawn, large.padding = true, 300
	s := pointers.New(named("s0"), pointers.Limits{Bytes: large.size() + sizeOfServer("s1") + 300})
	mustPut(t, s, large, 0, pointers.Stored)
	other := longLived("x", "s2")
	other.withdrawn = true
	mustPut(t, s, other, 0, pointers.Stored)
	other.withdrawn, other.sequence = false, other.sequence+1
	mustPut(t, s, other, 0, pointers.Renewed)
	if s.Find(large.key(), named("s1")) == nil {
		t.Error("the last tombstone was deleted")
	}
}

func TestDefaultMemoryCoversCounts(t *testing.T) {
	s := pointers.New(named("me"), pointers.Limits{})
	mustPut(t, s, longLived("x", "s1"), 1, pointers.Stored)
	before := s.Stats()
	mustPut(t, s, longLived("y", "s1"), 1, pointers.Stored)
	overhead := float64(s.Stats().Memory-before.Memory) - 1.5*float64(s.Stats().Bytes-before.Bytes)
	for _, l := range []pointers.Limits{{}, {PerNode: 1}, {PerNode: 600_000}, {PerNode: 1 << 25}, {Bytes: 1 << 30}, {PerNode: math.MaxInt, Bytes: math.MaxInt}} {
		needed := overhead*float64(max(l.PerNode, 500_000)) + 1.5*float64(max(l.Bytes, 256<<20))
		if got := l.WithDefaults(); float64(got.Memory) < min(needed, pointers.Unlimited) || got.PerServer != pointers.Unlimited || got != got.WithDefaults() {
			t.Errorf("%+v becomes %+v, but needs %.0f bytes", l, got, needed)
		}
	}
}

// A full store admits services, from each neighbor up to half of the remaining reserve.
func TestReserveForServices(t *testing.T) {
	for _, limits := range []pointers.Limits{{Memory: 1}, {Bytes: 1}, {PerNode: 1}} {
		s := pointers.New(named("me"), limits)
		longLived("content", "s1").apply(t, s, 1)
		service := func(from string, i int) put {
			d := longLived(fmt.Sprint(from, i), fmt.Sprint("server", i%100))
			d.app, d.from = pointers.ServiceApp, from
			return d
		}
		for n, from := range []string{"first", "second"} {
			share := 512 >> n
			for i := range share {
				mustPut(t, s, service(from, i), 1, pointers.Stored)
			}
			mustPut(t, s, service(from, share), 1, pointers.Full)
		}
		d := service("third", 0)
		mustPut(t, s, d, 1, pointers.Stored)
		for _, d.withdrawn = range []bool{false, true, false} {
			d.sequence++
			mustPut(t, s, d, 1, pointers.Renewed)
			mustCheck(t, s)
		}
		d = service("first", 0) // A neighbor that has used its share can still renew.
		d.sequence++
		mustPut(t, s, d, 1, pointers.Renewed)
		mustPut(t, s, longLived("more content", "s1"), 1, pointers.Full)
		mustCheck(t, s)
	}
}

func TestReserveForClients(t *testing.T) {
	s := pointers.New(named("me"), pointers.Limits{Memory: 1})
	d := longLived("x", "client")
	mustPut(t, s, d, 1, pointers.Full)
	for _, d.app = range []string{pointers.PeerApp, pointers.ClientsApp} {
		mustPut(t, s, d, 1, pointers.Stored)
	}
	mustCheck(t, s)
}
