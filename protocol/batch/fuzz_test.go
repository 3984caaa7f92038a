package batch_test

import (
	"bytes"
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// fuzzOpen fuzzes Open with packed lists. It computes the header's root hash from the fuzzed list,
// so that only the list's structure can be wrong. Open must agree with the reference decoder, and
// an accepted list must re-encode to the same bytes.
func fuzzOpen(f *testing.F, key func(idspace.ID) idspace.ID, open func(*wire.BatchRecord, []byte) (*batch.Part, error)) {
	f.Fuzz(func(t *testing.T, packed []byte, count uint32) {
		// The reference decoder is too slow for larger inputs.
		if len(packed) > 8<<10 {
			return
		}
		root, objects, want := refOpen(packed, count, key)
		rec := &wire.BatchRecord{Count: count, Roots: root}
		p, err := open(rec, packed)
		switch {
		case (err == nil) != (want == nil):
			t.Fatalf("%v, want %v", err, want)
		case err != nil:
			return
		case p.Len() != len(objects) || !bytes.Equal(p.Lists()[0], packed):
			t.Fatal("the opened part does not re-encode to its input")
		}
		rec.Roots = bytes.Clone(root)
		rec.Roots[7] ^= 1
		if _, err := open(rec, packed); err == nil {
			t.Fatal("opened with the wrong root hash")
		}
		checkPrunings(t, p, rec, root, open)
	})
}

// checkPrunings splits p in several ways, and checks that each result opens against the same root.
func checkPrunings(t *testing.T, p *batch.Part, rec *wire.BatchRecord, root []byte, open func(*wire.BatchRecord, []byte) (*batch.Part, error)) {
	rec.Roots = root
	n := 0
	for _, part := range p.Split(4, func(batch.Leaf) int { n++; return n % 4 }) {
		if part.Len() == 0 {
			continue
		}
		if _, err := open(rec, part.Lists()[0]); err != nil {
			t.Fatalf("a cut does not open: %v", err)
		}
	}
	stored := p.Compact()[0]
	for i := range stored.Len() {
		guid, ok := stored.GUID(i)
		if !ok {
			continue
		}
		one, err := open(rec, stored.ProveOne(i))
		if err != nil || one.Len() != 1 {
			t.Fatalf("the proof of %v does not open: %v", guid, err)
		}
	}
}

// FuzzOpen uses GUIDs as keys, because the fuzzer cannot find GUIDs whose salted hashes form a
// given trie shape.
func FuzzOpen(f *testing.F) {
	for n := range 5 {
		guids := []idspace.ID{{0: 0x10}, {0: 0x18}, {0: 0x90, 5: 7}, {0: 0x90, 19: 1}, {0: 0x91}, {0: 0xff}}
		seed(f, n, func() (*batch.Part, error) { return batch.BuildUnsalted(guids[:n+2], 1) })
	}
	fuzzOpen(f, func(g idspace.ID) idspace.ID { return g }, func(h *wire.BatchRecord, list []byte) (*batch.Part, error) {
		return batch.OpenUnsalted(h, [][]byte{list})
	})
}

func FuzzOpenSalted(f *testing.F) {
	for n := range 12 {
		seed(f, n, func() (*batch.Part, error) { return batch.Build(idspace.Hex, numbered(n+2), 1) })
	}
	fuzzOpen(f, func(g idspace.ID) idspace.ID { return idspace.Hex.Salted(g, 0, 1) }, func(h *wire.BatchRecord, list []byte) (*batch.Part, error) {
		return batch.Open(idspace.Hex, h, [][]byte{list})
	})
}

// seed adds two corpus entries: a whole batch, and the proof of one of its objects.
func seed(f *testing.F, kept int, build func() (*batch.Part, error)) {
	p, err := build()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(p.Lists()[0], header(p).Count)
	n := 0
	f.Add(p.Cut(func(batch.Leaf) bool { n++; return n == kept/2+1 }).Lists()[0], header(p).Count)
}
