package delta

import (
	"bytes"
	"slices"
	"testing"

	"github.com/tapestry-dolr/tapestry/transfer"
)

func TestLayoutFillsOnlyUnchangedBlocks(t *testing.T) {
	const b = minBlock
	basis := random(1, 3*b+1)
	c := &chunk{file: &file{block: b}, sources: []int64{b + 1, 1, absent, 2*b + 1}}
	want := make([]byte, 4*b)
	for i, source := range c.sources {
		if source != absent {
			copy(blockOf(want, i, b), basis[source:])
			c.foundSum = addSum(c.foundSum, checksum(blockOf(want, i, b)))
		}
	}
	layout := c.layout()
	p := make([]byte, len(want))
	got := layout.Fill(p, BytesBasis(basis))
	if !bytes.Equal(p, want) || !slices.Equal(got, []transfer.Range{{End: 2 * b}, {Start: 3 * b, End: 4 * b}}) {
		t.Errorf("filled %v; the bytes are right: %v", got, bytes.Equal(p, want))
	}
	edited := slices.Clone(basis)
	edited[b]++
	for name, got := range map[string][]transfer.Range{
		"edited basis": layout.Fill(p, BytesBasis(edited)),
		"short basis":  layout.Fill(p, BytesBasis(basis[:3*b])),
		"short chunk":  layout.Fill(p[1:], BytesBasis(basis)),
		"empty blocks": Layout{0, 0, 0}.Fill(p, BytesBasis(basis)),
	} {
		if got != nil {
			t.Errorf("%s: filled %v", name, got)
		}
	}
	for n := range layout {
		if got := layout[:n].Fill(p, BytesBasis(basis)); got != nil {
			t.Errorf("%d bytes of the layout: filled %v", n, got)
		}
	}
}
