package batch_test

import (
	"fmt"
	"math/cmplx"
	"math/rand/v2"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"google.golang.org/protobuf/proto"
)

// plane is an idealized overlay of nodes in the unit square. Every routing table slot holds the
// nearest eligible node.
type plane struct {
	ids   []idspace.ID
	at    []complex128
	known []slots
}

// slots is a node's routing table, indexed by level and digit. An entry is the primary neighbor, or
// the node itself if the slot is empty. The table is nil until computed.
type slots [][16]int

func newPlane(nodes int) *plane {
	p := &plane{known: make([]slots, nodes)}
	r := rand.New(rand.NewPCG(1, 2))
	for i := range nodes {
		p.ids = append(p.ids, idspace.Hash(fmt.Appendf(nil, "node %d", i)))
		p.at = append(p.at, complex(r.Float64(), r.Float64()))
	}
	return p
}

func (p *plane) slots(node int) slots {
	if p.known[node] != nil {
		return p.known[node]
	}
	var s slots
	for i, id := range p.ids {
		l := idspace.Hex.CommonPrefix(id, p.ids[node])
		if i == node {
			continue
		}
		for len(s) <= l {
			s = append(s, hole(node))
		}
		if d := idspace.Hex.Digit(id, l); s[l][d] == node || p.distance(i, node) < p.distance(s[l][d], node) {
			s[l][d] = i
		}
	}
	p.known[node] = s
	return s
}

func hole(node int) (row [16]int) {
	for d := range row {
		row[d] = node
	}
	return row
}

func (p *plane) distance(a, b int) float64 { return cmplx.Abs(p.at[a] - p.at[b]) }

// next returns the next hop from node toward key (docs/protocol/README.md §2.4), or node itself if
// it is the root.
func (p *plane) next(node int, key idspace.ID) int {
	for l, row := range p.slots(node) {
		for d := idspace.Hex.Digit(key, l); d != idspace.Hex.Digit(p.ids[node], l); d = (d + 1) % 16 {
			if to := row[d]; to != node {
				return to
			}
		}
	}
	return node
}

// cost accumulates the traffic that batches cause on all links of their paths.
type cost struct {
	bytes, messages, steps int
	hops                   []hop
}

// hop accumulates the cost at one hop distance from the server.
type hop struct {
	leaves   int
	overhead int // bytes sent in addition to the GUIDs
	stored   int // bytes stored in CompactLists
}

// travel forwards part from node to the roots of all its leaves, verifying it at each hop, and adds
// the traffic to sum.
func (p *plane) travel(t testing.TB, node int, part *batch.Part, signed *wire.SignedRecord, depth int, sum *cost) {
	index := map[int]int{}
	var hops []int
	goes := func(l batch.Leaf) int { return p.next(node, l.Key) }
	for l := range part.Leaves() {
		if to := goes(l); to != node && index[to] == 0 {
			hops = append(hops, to)
			index[to] = len(hops)
		}
	}
	for i, cut := range part.Split(len(hops), func(l batch.Leaf) int { return index[goes(l)] - 1 }) {
		m := &wire.BatchPart{Header: signed, Lists: cut.Lists()} // a batch of one is only a header
		size := proto.Size(m)
		sum.bytes += size
		sum.messages++
		sum.steps += cut.Len()
		if depth == len(sum.hops) {
			sum.hops = append(sum.hops, hop{})
		}
		sum.hops[depth].leaves += cut.Len()
		sum.hops[depth].overhead += size - idspace.Size*cut.Len()
		got := opened(t, m, cut)
		for _, stored := range got.Compact() {
			if stored != nil {
				sum.hops[depth].stored += stored.Bytes()
			}
		}
		p.travel(t, hops[i], got, signed, depth+1, sum)
	}
}

// opened returns the part that the receiver of m decodes. A batch of one has no lists to decode, so
// sent is returned unchanged.
func opened(t testing.TB, m *wire.BatchPart, sent *batch.Part) *batch.Part {
	rec, err := m.Header.Batch()
	if err != nil {
		t.Fatal(err)
	}
	if rec.Objects() == 1 {
		return sent
	}
	got, err := batch.Open(idspace.Hex, rec, m.Lists)
	if err != nil {
		t.Fatal(err)
	}
	return got
}

// sealed wraps rec in a SignedRecord with a dummy key and signature of realistic size.
func sealed(t testing.TB, kind wire.RecordKind, rec proto.Message) *wire.SignedRecord {
	payload, err := proto.Marshal(rec)
	if err != nil {
		t.Fatal(err)
	}
	return &wire.SignedRecord{
		PublicKey: make([]byte, 36), PayloadType: []byte(kind), Payload: payload, Signature: make([]byte, 64),
	}
}

// publish sends a batch with the given number of objects from node 0 to all their roots.
func (p *plane) publish(t testing.TB, name string, objects int, sum *cost) {
	guids := make([]idspace.ID, objects)
	for i := range guids {
		guids[i] = idspace.Hash(fmt.Appendf(nil, "%s, object %d", name, i))
	}
	whole, err := batch.Build(idspace.Hex, guids, salts)
	if err != nil {
		t.Fatal(err)
	}
	rec := p.header()
	whole.Commit(rec)
	signed := sealed(t, wire.BatchKind, rec)
	if objects > 1 {
		p.travel(t, 0, whole, signed, 0, sum)
		return
	}
	// A single object travels in one publish request per salt.
	for salt := range salts {
		p.travel(t, 0, whole.Cut(func(l batch.Leaf) bool { return l.Salt == salt }), signed, 0, sum)
	}
}

// header returns a batch header of node 0, with the object fields unset.
func (p *plane) header() *wire.BatchRecord {
	return &wire.BatchRecord{
		Network: "main", App: "files", Server: p.ids[0][:], Generation: 1795219200, Counter: 1000, TtlS: 3600,
	}
}

// salts is the number of roots per object.
const salts = 4

// TestBatchTrafficCost bounds the bytes and messages per object and root, summed over all hops, in
// an overlay of 1,000 nodes. For comparison, it logs the cost of signing each object separately.
func TestBatchTrafficCost(t *testing.T) {
	overlay := newPlane(1000)
	for _, c := range []struct {
		objects, batches int
		bytes, messages  float64 // upper bounds per object and root
	}{
		{1, 200, 510, 2.6}, {10, 50, 760, 2}, {100, 10, 580, 1.1}, {1000, 4, 300, 0.5}, {10_000, 1, 130, 0.06},
	} {
		var sum cost
		for b := range c.batches {
			overlay.publish(t, fmt.Sprint("batch ", b), c.objects, &sum)
		}
		placed := float64(salts * c.objects * c.batches)
		bytes, messages := float64(sum.bytes)/placed, float64(sum.messages)/placed
		single := overlay.header()
		single.Guid = overlay.ids[0][:]
		alone := float64(sum.steps) / placed * float64(proto.Size(sealed(t, wire.BatchKind, single)))
		over, kept, all := "", "", 0
		for _, h := range sum.hops {
			over += fmt.Sprintf(" %.1f", float64(h.overhead)/float64(h.leaves))
			kept += fmt.Sprintf(" %.1f", float64(h.stored)/float64(h.leaves))
			all += h.stored
		}
		t.Logf("batches of %d: %.1f bytes and %.4f messages per object and root, over %.2f hops; signed one by one %.0f bytes", c.objects, bytes, messages, float64(sum.steps)/placed, alone)
		t.Logf("  bytes per leaf in addition to its GUID, hop by hop:%s; stored:%s, on average %.1f", over, kept, float64(all)/float64(sum.steps))
		if bytes > c.bytes || messages > c.messages {
			t.Errorf("batches of %d: %.1f bytes and %.4f messages per object and root, at most %v and %v wanted", c.objects, bytes, messages, c.bytes, c.messages)
		}
	}
}

// Every lookup response contains a proof, so building one must allocate only once.
func TestProveAllocatesOnce(t *testing.T) {
	list := built(t, benchObjects, 1).Compact()[0]
	if n := testing.AllocsPerRun(100, func() { list.Prove([]int32{benchObjects / 3}) }); n != 1 {
		t.Errorf("%v allocations", n)
	}
}
