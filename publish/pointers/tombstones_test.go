package pointers

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// The default limits keep 500,000 tombstones with 128 MiB of records.
func TestDefaultMemoryCoversTombstones(t *testing.T) {
	each := pointerLoad.plus(placeLoad, placesPerPointer).memory + resident(entryOverhead+sliceOverhead)
	needed := 500_000*each + resident(128<<20)
	if got := New(idspace.ID{}, Limits{}).quota.tombstoneLimit.memory; got < needed {
		t.Errorf("tombstones get %d bytes, but need %d", got, needed)
	}
	if got := New(idspace.ID{}, Limits{Memory: 1 << 30}).quota.tombstoneLimit.memory; got != 1<<28 {
		t.Errorf("tombstones get %d bytes of a configured GiB, want a quarter", got)
	}
}
