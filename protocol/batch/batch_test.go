package batch_test

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"pgregory.net/rapid"
)

func header(p *batch.Part) *wire.BatchRecord {
	h := new(wire.BatchRecord)
	p.Commit(h)
	return h
}

var anyID = rapid.Custom(func(t *rapid.T) idspace.ID {
	return idspace.ID(rapid.SliceOfN(rapid.Byte(), idspace.Size, idspace.Size).Draw(t, "identifier"))
})

// anyGUIDs draws at least two distinct identifiers. Some are random, some differ from another in
// one bit, and some are consecutive, so that as keys they produce tries of all shapes.
var anyGUIDs = rapid.Custom(func(t *rapid.T) []idspace.ID {
	guids := []idspace.ID{anyID.Draw(t, "first")}
	for range rapid.IntRange(0, 40).Draw(t, "others") {
		id := rapid.SampledFrom(guids).Draw(t, "like")
		switch n := rapid.IntRange(0, 159).Draw(t, "bit"); rapid.IntRange(0, 2).Draw(t, "how") {
		case 0:
			id = anyID.Draw(t, "identifier")
		case 1:
			id[n/8] ^= 0x80 >> (n % 8)
		case 2:
			id[19]++
		}
		if !slices.Contains(guids, id) {
			guids = append(guids, id)
		}
	}
	if len(guids) == 1 {
		id := guids[0]
		id[19] ^= 1
		guids = append(guids, id)
	}
	return guids
})

// fixture is a batch together with its key function and the reference tries.
type fixture struct {
	guids []idspace.ID
	key   func(salt int, guid idspace.ID) idspace.ID
	open  func(*wire.BatchRecord, [][]byte) (*batch.Part, error)
	whole *batch.Part
	ref   []*refTrie // indexed by salt
}

// anyFixture draws a batch whose keys are either salted hashes or the drawn GUIDs themselves.
func anyFixture(t *rapid.T) *fixture {
	w := &fixture{guids: anyGUIDs.Draw(t, "objects")}
	roots := rapid.IntRange(1, 5).Draw(t, "roots")
	var err error
	if rapid.Bool().Draw(t, "salted") {
		w.key = func(salt int, guid idspace.ID) idspace.ID { return idspace.Hex.Salted(guid, salt, roots) }
		w.open = func(h *wire.BatchRecord, lists [][]byte) (*batch.Part, error) {
			return batch.Open(idspace.Hex, h, lists)
		}
		w.whole, err = batch.Build(idspace.Hex, w.guids, roots)
	} else {
		w.key = func(_ int, guid idspace.ID) idspace.ID { return guid }
		w.open = batch.OpenUnsalted
		w.whole, err = batch.BuildUnsalted(w.guids, roots)
	}
	if err != nil {
		t.Fatal(err)
	}
	for salt := range roots {
		w.ref = append(w.ref, newRefTrie(w.objects(salt, w.guids)))
	}
	return w
}

func (w *fixture) objects(salt int, guids []idspace.ID) (objects []object) {
	for _, g := range guids {
		objects = append(objects, object{g, w.key(salt, g)})
	}
	return objects
}

// choice is the set of leaves that are kept when a batch is pruned.
type choice map[batch.Leaf]bool

func (w *fixture) anyChoice(t *rapid.T, of *batch.Part) choice {
	c := choice{}
	often := rapid.IntRange(0, 4).Draw(t, "often")
	for l := range of.Leaves() {
		c[l] = rapid.IntRange(0, 4).Draw(t, "kept") < often
	}
	return c
}

func (c choice) keep(l batch.Leaf) bool { return c[l] }

// refLists returns the packed lists that the reference tries produce when pruned to c.
func (w *fixture) refLists(c choice) (lists [][]byte) {
	for salt, t := range w.ref {
		lists = append(lists, t.refList(func(g idspace.ID) bool { return c[batch.Leaf{Salt: salt, GUID: g, Key: w.key(salt, g)}] }))
	}
	return lists
}

func sameLists(a, b [][]byte) bool { return slices.EqualFunc(a, b, bytes.Equal) }

func TestBuildMatchesReference(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := anyFixture(t)
		all := choice{}
		for salt, ref := range w.ref {
			if got := header(w.whole).Roots[20*salt : 20*salt+20]; !bytes.Equal(got, ref.hash()) {
				t.Fatalf("salt %d: root %x, want %x", salt, got, ref.hash())
			}
			for _, o := range ref.objects() {
				all[batch.Leaf{Salt: salt, GUID: o.guid, Key: o.key}] = true
			}
		}
		if want := w.refLists(all); !sameLists(w.whole.Lists(), want) {
			t.Fatalf("lists %x, want %x", w.whole.Lists(), want)
		}
		if header(w.whole).Count != uint32(len(w.guids)) || w.whole.Len() != len(w.ref)*len(w.guids) {
			t.Fatalf("count %d, %d leaves of %d objects", header(w.whole).Count, w.whole.Len(), len(w.guids))
		}
	})
}

func TestBuildIgnoresObjectOrder(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		guids := anyGUIDs.Draw(t, "objects")
		a, errA := batch.Build(idspace.Hex, guids, 4)
		b, errB := batch.Build(idspace.Hex, rapid.Permutation(guids).Draw(t, "another order"), 4)
		if errA != nil || errB != nil || !bytes.Equal(header(a).Roots, header(b).Roots) || !sameLists(a.Lists(), b.Lists()) {
			t.Fatalf("%v, %v", errA, errB)
		}
	})
}

func TestPruneMatchesReference(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := anyFixture(t)
		c := w.anyChoice(t, w.whole)
		cut := w.whole.Cut(c.keep)
		if want := w.refLists(c); !sameLists(cut.Lists(), want) {
			t.Fatalf("lists %x, want %x", cut.Lists(), want)
		}
		opened, err := w.open(header(w.whole), cut.Lists())
		if cut.Len() == 0 {
			if err == nil {
				t.Fatal("an empty part was opened")
			}
			return
		}
		if err != nil {
			t.Fatal(err)
		}
		want := slices.DeleteFunc(slices.Collect(w.whole.Leaves()), func(l batch.Leaf) bool { return !c[l] })
		if got := slices.Collect(opened.Leaves()); !slices.Equal(got, want) || opened.Len() != len(want) {
			t.Fatalf("leaves %v, want %v", got, want)
		}
		if !sameLists(opened.Lists(), cut.Lists()) || !bytes.Equal(header(opened).Roots, header(w.whole).Roots) || header(opened).Count != header(w.whole).Count {
			t.Fatal("the opened part differs from the one sent")
		}
	})
}

// Pruning a batch in several steps, as successive hops do, must give the same lists as pruning it
// once. This holds whether or not the part is encoded and decoded between the steps.
func TestPruneComposes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := anyFixture(t)
		part, kept := w.whole, choice{}
		for l := range w.whole.Leaves() {
			kept[l] = true
		}
		for range rapid.IntRange(1, 4).Draw(t, "cuts") {
			c := w.anyChoice(t, part)
			part = part.Cut(c.keep)
			for l := range kept {
				kept[l] = kept[l] && c[l]
			}
			if part.Len() == 0 {
				break
			}
			if rapid.Bool().Draw(t, "sent") {
				sent, err := w.open(header(w.whole), part.Lists())
				if err != nil {
					t.Fatal(err)
				}
				part = sent
			}
		}
		if want := w.refLists(kept); !sameLists(part.Lists(), want) {
			t.Fatalf("lists %x, want %x", part.Lists(), want)
		}
	})
}

// The header of a single-object batch contains the GUID, so the batch needs no proof lists. Open
// must reject any list for it.
func TestBatchOfOneHasNoLists(t *testing.T) {
	guid, roots := numbered(1)[0], 5
	whole := built(t, 1, roots)
	h := header(whole)
	if !bytes.Equal(h.Guid, guid[:]) || h.Objects() != 1 || h.Count != 0 || h.Roots != nil || whole.Len() != roots {
		t.Errorf("header %v of %d leaves", h, whole.Len())
	}
	for salt, stored := range whole.Compact() {
		if got, ok := stored.GUID(0); !ok || got != guid || stored.Len() != 1 || stored.Salt() != salt || stored.ProveOne(0) != nil {
			t.Errorf("list with GUID %v under salt %d and proof %x", got, stored.Salt(), stored.ProveOne(0))
		}
	}
	key := idspace.Hex.Salted(guid, 0, 1)
	list := [][]byte{append([]byte{1, 0}, guid[:]...)}
	for name, open := range map[string]func() (*batch.Part, error){
		"with no lists": func() (*batch.Part, error) { return batch.Open(idspace.Hex, h, nil) },
		"with a list":   func() (*batch.Part, error) { return batch.Open(idspace.Hex, h, list) },
		"as a trie root, with a list": func() (*batch.Part, error) {
			return batch.Open(idspace.Hex, &wire.BatchRecord{Count: 1, Roots: refHash([]byte{0}, key[:])}, list)
		},
	} {
		if p, err := open(); err == nil {
			t.Errorf("%s: a part of %d leaves", name, p.Len())
		}
	}
}

func TestCompactListProvesEachObject(t *testing.T) {
	check := func(t interface{ Fatalf(string, ...any) }, part *batch.Part) {
		for salt, stored := range part.Compact() {
			switch list := part.Lists()[salt]; {
			case stored == nil && list == nil:
				continue
			case stored == nil || !bytes.Equal(list, stored.List()):
				t.Fatalf("salt %d: the compact list differs", salt)
			}
			var leaves []batch.Leaf
			for l := range part.Leaves() {
				if l.Salt == salt {
					leaves = append(leaves, l)
				}
			}
			for i := range stored.Len() {
				guid, ok := stored.GUID(i)
				if !ok {
					continue
				}
				if len(leaves) == 0 || leaves[0].GUID != guid {
					t.Fatalf("salt %d: item %d is %v", salt, i, guid)
				}
				if want := part.Cut(func(l batch.Leaf) bool { return l == leaves[0] }).Lists()[salt]; !bytes.Equal(stored.ProveOne(i), want) {
					t.Fatalf("salt %d: item %d is proven by %x, want %x", salt, i, stored.ProveOne(i), want)
				}
				leaves = leaves[1:]
			}
			if len(leaves) > 0 {
				t.Fatalf("salt %d: missing leaves %v", salt, leaves)
			}
		}
	}
	rapid.Check(t, func(t *rapid.T) {
		w := anyFixture(t)
		part := w.whole.Cut(w.anyChoice(t, w.whole).keep)
		if part.Len() > 0 {
			check(t, part)
		}
	})
	whole := built(t, 500, 1) // large enough to have cached subtree hashes
	check(t, whole)
	n := 0
	check(t, whole.Cut(func(batch.Leaf) bool { n++; return n%7 < 3 }))
}

func TestCompactListBytesEstimate(t *testing.T) {
	for _, n := range []int{1, 20, 300} {
		var all []*batch.CompactList
		estimated := 0
		whole := built(t, n, 1)
		before := heap()
		for range 20_000 / n {
			stored := whole.Compact()[0]
			all = append(all, stored)
			estimated += stored.Bytes()
		}
		if took := int(heap() - before); took < estimated*8/10 || took > estimated*12/10+16*len(all) {
			t.Errorf("%d lists of %d objects use %d bytes, but Bytes reports %d", len(all), n, took, estimated)
		}
		runtime.KeepAlive(all)
		runtime.KeepAlive(whole)
	}
}

func heap() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// Open must reject a tampered list, unless the result happens to be another valid pruning of the
// signed batch.
func TestOpenRejectsTamperedLists(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := anyFixture(t)
		lists := w.whole.Cut(w.anyChoice(t, w.whole).keep).Lists()
		salt := rapid.IntRange(0, len(lists)-1).Draw(t, "salt")
		lists[salt] = anyForgery(t, lists[salt], w)
		h := header(w.whole)
		opened, err := w.open(h, lists)
		if err != nil {
			return
		}
		kept := choice{}
		for l := range opened.Leaves() {
			if !slices.Contains(w.guids, l.GUID) {
				t.Fatalf("%v is proven and is not in the batch", l)
			}
			kept[l] = true
		}
		if !sameLists(lists, w.refLists(kept)) {
			t.Fatalf("opened %x, which is not a pruning of the batch", lists)
		}
	})
}

// anyForgery applies a random modification to a packed list, either to its bytes or to its items.
func anyForgery(t *rapid.T, packed []byte, w *fixture) []byte {
	packed = bytes.Clone(packed)
	items, err := refRead(packed, func(g idspace.ID) idspace.ID { return w.key(0, g) })
	if err != nil || rapid.Bool().Draw(t, "raw") {
		return forgeBytes(t, packed)
	}
	at := rapid.IntRange(0, len(items)-1).Draw(t, "at")
	switch rapid.IntRange(0, 5).Draw(t, "forgery") {
	case 0: // omit an item
		items = slices.Delete(items, at, at+1)
	case 1: // duplicate an item
		items = slices.Insert(items, at, items[at])
	case 2: // swap two items
		other := rapid.IntRange(0, len(items)-1).Draw(t, "other")
		items[at], items[other] = items[other], items[at]
	case 3: // insert a foreign object
		guid := anyID.Draw(t, "guid")
		items = slices.Insert(items, at, refItem{guid: &guid, joint: items[at].joint})
	case 4: // replace an object with its hash
		if g := items[at].guid; g != nil {
			k := w.key(0, *g)
			items[at] = refItem{hash: refHash([]byte{0}, k[:]), joint: items[at].joint}
		}
	case 5:
		items[at].joint = rapid.IntRange(0, 255).Draw(t, "joint")
	}
	if len(items) == 0 {
		return nil
	}
	return refPack(items)
}

func forgeBytes(t *rapid.T, packed []byte) []byte {
	switch rapid.IntRange(0, 2).Draw(t, "change") {
	case 0:
		if len(packed) > 0 {
			n := rapid.IntRange(0, 8*len(packed)-1).Draw(t, "bit")
			packed[n/8] ^= 1 << (n % 8)
		}
	case 1:
		packed = packed[:rapid.IntRange(0, len(packed)).Draw(t, "cut off")]
	case 2:
		packed = append(packed, rapid.SliceOfN(rapid.Byte(), 1, 3).Draw(t, "more")...)
	}
	return packed
}

// A malicious server can sign any root hash. Open must still reject a list that is not a
// well-formed trie, in agreement with the reference decoder.
func TestOpenRejectsMalformedTries(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := anyFixture(t)
		lists := w.whole.Cut(w.anyChoice(t, w.whole).keep).Lists()
		key := func(g idspace.ID) idspace.ID { return w.key(0, g) }
		packed := lists[0]
		for range rapid.IntRange(0, 2).Draw(t, "forgeries") {
			packed = anyForgery(t, packed, w)
		}
		count := header(w.whole).Count + uint32(rapid.IntRange(0, 1).Draw(t, "more"))
		root, objects, err := refOpen(packed, count, key)
		opened, openErr := w.open(&wire.BatchRecord{Count: count, Roots: w.roots(root)}, append([][]byte{packed}, make([][]byte, len(lists)-1)...))
		if (openErr == nil) != (err == nil) {
			t.Fatalf("opened with %v, want %v", openErr, err)
		}
		if openErr != nil {
			return
		}
		if got := slices.Collect(opened.Leaves()); !slices.EqualFunc(got, objects, func(l batch.Leaf, o object) bool {
			return l == batch.Leaf{GUID: o.guid, Key: o.key}
		}) {
			t.Fatalf("leaves %v, want %v", got, objects)
		}
	})
}

// roots returns the batch's root hashes, with that of salt 0 replaced by first.
func (w *fixture) roots(first []byte) []byte {
	return append(bytes.Clone(first), header(w.whole).Roots[20:]...)
}

func TestOpenRejectsMismatchedHeader(t *testing.T) {
	guids := numbered(6)
	p, err := batch.Build(idspace.Hex, guids, 2)
	if err != nil {
		t.Fatal(err)
	}
	one := p.Cut(func(l batch.Leaf) bool { return l.GUID == guids[0] })
	for name, c := range map[string]struct {
		of     *batch.Part
		change func(*wire.BatchRecord)
		lists  func([][]byte) [][]byte
	}{
		"a count too low":         {p, func(h *wire.BatchRecord) { h.Count-- }, nil},
		"a count too high":        {p, func(h *wire.BatchRecord) { h.Count++ }, nil},
		"a count below the items": {one, func(h *wire.BatchRecord) { h.Count = 2 }, nil},
		"another root":            {p, func(h *wire.BatchRecord) { h.Roots[0] ^= 1 }, nil},
		"the other salt's root":   {p, func(h *wire.BatchRecord) { copy(h.Roots, h.Roots[20:]) }, nil},
		"one root missing":        {p, func(h *wire.BatchRecord) { h.Roots = h.Roots[:20] }, nil},
		"lists of other salts":    {p, nil, func(l [][]byte) [][]byte { return [][]byte{l[1], l[0]} }},
		"a list too many":         {p, nil, func(l [][]byte) [][]byte { return append(l, nil) }},
		"one object":              {one, func(h *wire.BatchRecord) { *h = wire.BatchRecord{Guid: guids[0][:]} }, nil},
		"one object by its roots": {one, func(h *wire.BatchRecord) { h.Count = 1 }, nil},
		"no list":                 {p, nil, func(l [][]byte) [][]byte { return nil }},
		"empty lists":             {p, nil, func(l [][]byte) [][]byte { return make([][]byte, 2) }},
	} {
		h, lists := header(p), c.of.Lists()
		if _, err := batch.Open(idspace.Hex, h, lists); err != nil {
			t.Fatal(err)
		}
		if c.change != nil {
			c.change(h)
		}
		if c.lists != nil {
			lists = c.lists(lists)
		}
		if _, err := batch.Open(idspace.Hex, h, lists); err == nil {
			t.Errorf("%s: opened", name)
		}
	}
}

// Each part has exactly one valid encoding. Open must reject all others, even if they yield the
// correct root hash. Examples are a list of only the root hash, and two sibling hashes in place of
// their parent's hash.
func TestOpenRejectsNonCanonicalEncoding(t *testing.T) {
	guids := []idspace.ID{{0x00}, {0x40}, {0x80}, {0xc0}}
	p, err := batch.BuildUnsalted(guids, 1)
	if err != nil {
		t.Fatal(err)
	}
	var leaves [][]byte
	for _, g := range guids {
		leaves = append(leaves, refHash([]byte{0}, g[:]))
	}
	left := refHash([]byte{1, 1}, leaves[0], leaves[1])
	right := refHash([]byte{1, 1}, leaves[2], leaves[3])
	good := refPack([]refItem{{guid: &guids[0]}, {hash: leaves[1], joint: 1}, {hash: right}})
	if _, err := batch.OpenUnsalted(header(p), [][]byte{good}); err != nil {
		t.Fatal(err)
	}
	padded := bytes.Clone(good)
	padded[1] |= 1
	for name, list := range map[string][]byte{
		"the root alone":         refPack([]refItem{{hash: header(p).Roots}}),
		"hashes alone":           refPack([]refItem{{hash: left}, {hash: right}}),
		"two hashes for one":     refPack([]refItem{{guid: &guids[0]}, {hash: leaves[1], joint: 1}, {hash: leaves[2]}, {hash: leaves[3], joint: 1}}),
		"a joint beyond the key": refPack([]refItem{{guid: &guids[0]}, {hash: leaves[1], joint: 160}, {hash: right}}),
		"no items":               {0},
		"a non-minimal count":    append([]byte{0x83, 0}, good[1:]...),
		"only a count":           {4},
		"a truncated count":      {0x84},
		"an overflowing count":   bytes.Repeat([]byte{0xff}, 40),
		"too many items":         append(binary.AppendUvarint(nil, wire.MaxItems+1), make([]byte, 30*wire.MaxItems)...),
		"nonzero padding":        padded,
		"a trailing byte":        append(bytes.Clone(good), 0),
		"a missing byte":         good[:len(good)-1],
	} {
		if _, err := batch.OpenUnsalted(header(p), [][]byte{list}); err == nil {
			t.Errorf("%s: opened", name)
		}
	}
}

// Open must allocate memory in proportion to its input size, even if the list or the header claims
// a huge item count.
func TestOpenAllocationIsBounded(t *testing.T) {
	whole := built(t, 5000, 1)
	long := whole.Lists()[0]
	hashes := refPack(slices.Repeat([]refItem{{hash: long[:20], joint: 159}}, 5000))
	for name, list := range map[string][]byte{
		"valid":                   long,
		"forged":                  append(bytes.Clone(long[:len(long)-1]), 0),
		"hashes alone":            hashes,
		"more items than bytes":   append(binary.AppendUvarint(nil, wire.MaxItems), make([]byte, 50_000)...),
		"more items than allowed": append(binary.AppendUvarint(nil, 1<<60), make([]byte, 50_000)...),
	} {
		rec := header(whole)
		if name != "valid" {
			rec.Count = 1 << 31
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := batch.Open(idspace.Hex, rec, [][]byte{list})
		runtime.ReadMemStats(&after)
		if (err == nil) != (name == "valid") {
			t.Errorf("%s: %v", name, err)
		}
		if used := after.TotalAlloc - before.TotalAlloc; used > 7*uint64(len(list)) {
			t.Errorf("%s: %d bytes for %d", name, used, len(list))
		}
	}
}

// numbered returns n distinct, deterministic GUIDs.
func numbered(n int) (guids []idspace.ID) {
	for i := range n {
		guids = append(guids, idspace.Hash(fmt.Appendf(nil, "object %d", i)))
	}
	return guids
}

func TestBuildRejectsInvalidInput(t *testing.T) {
	narrow, err := idspace.NewSpace(8, 4)
	if err != nil {
		t.Fatal(err)
	}
	twice := append(numbered(3), numbered(1)...)
	for name, build := range map[string]func() (*batch.Part, error){
		"no objects":                func() (*batch.Part, error) { return batch.Build(idspace.Hex, nil, 4) },
		"no root":                   func() (*batch.Part, error) { return batch.Build(idspace.Hex, numbered(1), 0) },
		"too many roots":            func() (*batch.Part, error) { return batch.Build(idspace.Hex, numbered(1), wire.MaxRoots+1) },
		"an object twice":           func() (*batch.Part, error) { return batch.Build(idspace.Hex, twice, 4) },
		"more objects than keys":    func() (*batch.Part, error) { return batch.Build(narrow, numbered(300), 1) },
		"an object twice, unsalted": func() (*batch.Part, error) { return batch.BuildUnsalted(twice, 1) },
		"all objects twice":         func() (*batch.Part, error) { return batch.BuildUnsalted(append(twice, twice...), 1) },
	} {
		if p, err := build(); err == nil {
			t.Errorf("%s: a batch of %d", name, header(p).Objects())
		}
	}
}

// A trie of maximum depth has 161 keys, each of which branches off at a different bit.
func TestTrieOfMaximumDepth(t *testing.T) {
	var guids []idspace.ID
	for n := range 161 {
		var id idspace.ID
		if n < 160 {
			id[n/8] = 0x80 >> (n % 8)
		}
		guids = append(guids, id)
	}
	// Test both the leftmost and the rightmost path.
	for _, flip := range []byte{0, 0xff} {
		keys := slices.Clone(guids)
		for i := range keys {
			for j := range keys[i] {
				keys[i][j] ^= flip
			}
		}
		p, err := batch.BuildUnsalted(keys, 1)
		if err != nil {
			t.Fatal(err)
		}
		ref := newRefTrie((&fixture{key: func(_ int, g idspace.ID) idspace.ID { return g }}).objects(0, keys))
		if !bytes.Equal(header(p).Roots, ref.hash()) {
			t.Fatal("root hash differs from the reference")
		}
		for _, g := range keys {
			cut := p.Cut(func(l batch.Leaf) bool { return l.GUID == g })
			if _, err := batch.OpenUnsalted(header(p), cut.Lists()); err != nil {
				t.Fatalf("%v: %v", g, err)
			}
		}
	}
}

func TestSubsetMatchesForwardedPart(t *testing.T) {
	check := func(t interface{ Fatalf(string, ...any) }, part *batch.Part, keep func(batch.Leaf) bool) {
		kept := make(map[batch.Leaf]bool)
		cut := part.Cut(func(l batch.Leaf) bool { kept[l] = keep(l); return kept[l] })
		for salt, stored := range part.Compact() {
			if stored == nil || cut.Compact()[salt] == nil {
				continue
			}
			var places []int32
			leaves := slices.Collect(part.Leaves())
			leaves = slices.DeleteFunc(leaves, func(l batch.Leaf) bool { return l.Salt != salt })
			for i := range stored.Len() {
				if _, ok := stored.GUID(i); !ok {
					continue
				}
				if kept[leaves[0]] {
					places = append(places, int32(i))
				}
				leaves = leaves[1:]
			}
			if got, want := stored.Subset(places), cut.Compact()[salt]; !reflect.DeepEqual(got.All(), want.All()) {
				t.Fatalf("salt %d: kept %v, want %v", salt, got.All(), want.All())
			}
		}
	}
	rapid.Check(t, func(t *rapid.T) {
		w := anyFixture(t)
		part := w.whole.Cut(w.anyChoice(t, w.whole).keep)
		if part.Len() > 0 {
			check(t, part, w.anyChoice(t, part).keep)
		}
	})
	n := 0
	check(t, built(t, 500, 2), func(batch.Leaf) bool { n++; return n%9 < 2 })
	check(t, built(t, 500, 1), func(batch.Leaf) bool { n++; return n%200 == 3 })
}

func TestOpenSingle(t *testing.T) {
	part := built(t, 40, 3)
	rec := header(part)
	for salt, stored := range part.Compact() {
		for i := range stored.Len() {
			got, err := batch.OpenSingle(idspace.Hex, rec, salt, stored.ProveOne(i))
			if err != nil || !bytes.Equal(got.List(), stored.ProveOne(i)) {
				t.Fatalf("salt %d: %v, %v, want what proves %d", salt, got, err, i)
			}
		}
	}
	proof := part.Compact()[0].ProveOne(7)
	one := header(built(t, 1, 3))
	if got, err := batch.OpenSingle(idspace.Hex, one, 0, nil); err != nil || got != nil {
		t.Errorf("batch of one: %v, %v", got, err)
	}
	for want, got := range map[string]error{
		"unexpected proof for a batch of one": second(batch.OpenSingle(idspace.Hex, one, 0, proof)),
		"proof under salt 3 of 3":             second(batch.OpenSingle(idspace.Hex, rec, 3, proof)),
		"salt 1":                              second(batch.OpenSingle(idspace.Hex, rec, 1, proof)),
		"part has no objects":                 second(batch.OpenSingle(idspace.Hex, rec, 0, nil)),
		"want one":                            second(batch.OpenSingle(idspace.Hex, rec, 0, part.Compact()[0].Prove([]int32{3, 7}))),
	} {
		if got == nil || !strings.Contains(got.Error(), want) {
			t.Errorf("%q: %v", want, got)
		}
	}
}

func second(_ *batch.CompactList, err error) error { return err }
