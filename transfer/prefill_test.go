package transfer_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/transfer"
)

const page = 32 << 10

// chunkAt returns the chunk that an offset of Download.Prefill refers to.
func chunkAt(data []byte, offset int64) []byte {
	if offset < 0 {
		return data[(len(data)-1)/chunk*chunk:]
	}
	return data[offset:min(int(offset)+chunk, len(data))]
}

// prefillPages copies all but the first changed bytes of each whole page.
func prefillPages(p, data []byte, changed int) (ranges []transfer.Range) {
	for end := page; end <= len(data); end += page {
		start := end - page + changed
		copy(p[start:], data[start:end])
		ranges = append(ranges, transfer.Range{Start: start, End: end})
	}
	return ranges
}

func TestPrefilledRangesAreNotSent(t *testing.T) {
	const size, limit = 10_000, 2048
	type ranges = []transfer.Range
	var many ranges
	for i := range limit + 1 {
		many = append(many, transfer.Range{Start: i, End: i + 1})
	}
	data := random(1, size)
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, storeOf(data))
		r.History = new(transfer.History)
		for _, c := range []struct {
			name   string
			ranges ranges
			basis  []byte
			want   int64
		}{
			{"none", nil, data, size},
			{"both ends", ranges{{0, 1}, {size - 1, size}}, data, size - 2},
			{"all", ranges{{0, size}}, data, 0},
			{"beyond the end", ranges{{0, size + 1}}, data, size},
			{"invalid", ranges{{-1, 1}, {2, 2}, {5, 8}, {7, 9}, {10, chunk + 1}}, data, size - 3},
			{"most", many[:limit], data, size - limit},
			{"too many", many, data, size - limit},
			{"wrong bytes", ranges{{0, 100}}, random(2, size), 2*size - 100},
		} {
			clear(r.files)
			r.received.Store(0)
			r.Prefill = func(_ int, p []byte, _ int64) []transfer.Range {
				copy(p, c.basis)
				return c.ranges
			}
			r.get(t, data, size)
			if got := r.received.Load(); got != c.want {
				t.Errorf("%s: received %d bytes, want %d", c.name, got, c.want)
			}
			if !r.History.Healthy(string(r.replicas[0].Peer.ID)) {
				t.Fatalf("%s: the server is blamed", c.name)
			}
		}
	})
}

// The limits for the time are those of a download without patches, which costs at least one copy.
func TestCrowdWithPatches(t *testing.T) {
	const size, slow = 24 * chunk, linkRate / 10
	data := random(1, size)
	cases := []struct {
		name         string
		changed      int
		hosts        []crowdHost
		time, copies float64
	}{
		{"small patches", page / 16, make([]crowdHost, 4), 1.15, 0.5},
		{"equal", page / 2, make([]crowdHost, 7), 1.15, 1},
		{"large patches", page * 3 / 4, make([]crowdHost, 7), 1.15, 1},
		{"slow server", page / 2, []crowdHost{{up: linkRate / 4}, 5: {}}, 4 * 1.15, 1},
		{"sites", page / 2, []crowdHost{{}, {site: 1}, {site: 2}, {}, {site: 1}, {site: 2}}, 1.3, 1},
		{"slow downlink first", page / 2, []crowdHost{1: {down: slow}, 5: {}}, 1.3, 1},
		{"slow uplink first", page / 2, []crowdHost{1: {up: slow}, 5: {}}, 1.3, 1},
		{"quitter first", page / 2, []crowdHost{1: {quits: 3 * time.Second}, 5: {}}, 1.3, 1},
		{"liar first", page / 2, []crowdHost{1: {lies: true}, 5: {}}, 1.3, 1},
		{"wrong basis first", page / 2, []crowdHost{1: {mistaken: true}, 5: {}}, 1.3, 1},
	}
	for _, c := range cases[:sizetest.Of(1, 1, len(cases))] {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				for i := range c.hosts {
					c.hosts[i].changed = c.changed
				}
				runCrowd(t, c.hosts, data)
				checkCrowd(t, c.hosts, size, c.time, c.copies)
			})
		})
	}
}

func TestWrongPatchesAreRetriedTogether(t *testing.T) {
	var files [][]byte
	var items []transfer.Item
	for i := range 100 {
		data := random(1, 1000+i)
		files = append(files, data)
		items = append(items, transfer.Item{GUID: tapestry.GUIDFromBytes(data), Size: int64(len(data))})
	}
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, storeOf(files...))
		download := func() time.Duration {
			began := time.Now()
			if _, err := r.Run(t.Context(), slices.Clone(items)); err != nil {
				t.Fatal(err)
			}
			return time.Since(began)
		}
		whole := download()
		r.Prefill = func(_ int, p []byte, _ int64) []transfer.Range {
			clear(p)
			return []transfer.Range{{Start: 0, End: 100}}
		}
		if took := download(); took > 2*whole {
			t.Errorf("took %v, and %v without patches", took, whole)
		}
	})
}
