package folder

import (
	"cmp"
	"fmt"
	"testing"
)

func TestBasisResemblesNewFile(t *testing.T) {
	var x basisIndex
	for i := range 100 {
		x.add(&occupant{path: fmt.Sprintf("v1/part-1-%03d.bin", i), size: 1 << 30})
		x.add(&occupant{path: fmt.Sprintf("v1/%d/index", i), size: 10})
		x.add(&occupant{path: fmt.Sprintf("db/t%d-1", i), size: 1 << 16})
	}
	x.add(&occupant{path: "blobs/93ab", size: 1 << 24})
	for _, c := range []struct {
		path string
		size int64
		want string
	}{
		{"v2/part-2-057.bin", 1 << 30, "v1/part-1-057.bin"},
		{"v2/57/index", 1, "v1/57/index"},
		{"blobs/07fe", 1<<24 + 1, "blobs/93ab"},
		{"db/t57-2", minFuzzySize, "db/t57-1"},
		{"db/t57-2", minFuzzySize - 1, ""},
		{"v2/part-2-057.bin", 1 << 34, "v1/part-1-057.bin"},
		{"v2/part-2-057.bin", 1<<34 + 1, ""},
	} {
		if got := cmp.Or(x.nearest(Entry{Path: c.path, Size: c.size}), new(occupant)); got.path != c.want {
			t.Errorf("%+v: got %q", c, got.path)
		}
	}
}
