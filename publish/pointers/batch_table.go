package pointers

import (
	"cmp"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// BatchTable is the part of a Store that holds the headers and the slices of batches, for as long
// as any of their pointers are stored.
type BatchTable struct {
	slices   []*BatchSlice     // unordered; indexed by BatchSlice.inTable
	expiries schedule[*Header] // by record expiry
	changes  uint64            // see Store.Changes
}

// findHeader sets d.header to the newest known header of the deposit's batch. If the deposit
// carries a newer header than the stored one, the stored header is renewed first.
func (bt *BatchTable) findHeader(d *Deposit, now mono.Time) {
	d.header = d.Server.headers[d.Slice.name]
	if d.header == nil && d.Slice.held > 0 {
		d.header = d.Slice.header
	}
	switch {
	case d.header == nil:
		d.header = newHeader(d.Server, d.Signed, d.Record)
	case VersionOf(d.Record).Above(d.header.Version):
		bt.RenewHeader(d.header, d.Signed, d.Record, now.Add(d.TTLLeft))
	}
}

// RenewHeader replaces the record of h with a newer one that is valid until the given time. The
// cost is proportional to the server's number of branches, regardless of the size of the batch.
func (bt *BatchTable) RenewHeader(h *Header, signed *wire.SignedRecord, record *wire.BatchRecord, until mono.Time) {
	bt.changes++
	before := h.term()
	h.Signed, h.Version = signed, VersionOf(record)
	after := h.term()
	for _, b := range h.server.branches {
		if b.Has(h) {
			b.changeDigest(b.sum.Minus(before).Plus(after))
		}
	}
	bt.extendExpiry(h, until)
}

// extendExpiry schedules h to expire at until, unless its expiry is already later. A neighbor must
// not be able to shorten the lifetime that another has granted.
func (bt *BatchTable) extendExpiry(h *Header, until mono.Time) { bt.expiries.set(h, max(h.at, until)) }

// hold increments the number of stored pointers of t. For the first pointer, it also registers t
// with the table and with the header h, and registers h with its server.
func (bt *BatchTable) hold(t *BatchSlice, h *Header) {
	t.held++
	if t.held > 1 {
		return
	}
	t.header, t.inTable, t.inHeader = h, int32(len(bt.slices)), int32(len(h.slices))
	bt.slices, h.slices = append(bt.slices, t), append(h.slices, t)
	if h.renewable() {
		if h.server.headers == nil {
			h.server.headers = make(map[wire.Sum]*Header)
		}
		h.server.headers[h.name] = h
	}
}

// release decrements the number of stored pointers of t. At zero it unregisters t, and also the
// header of t if that header has no other slices.
func (bt *BatchTable) release(t *BatchSlice) {
	t.held--
	if t.held > 0 {
		// Compaction is expensive, so wait until at most a quarter of the objects are still stored.
		if 4*t.held <= t.objects {
			bt.Compact(t)
		}
		return
	}
	h := t.header
	var last *BatchSlice
	bt.slices, last = swapRemove(bt.slices, int(t.inTable))
	last.inTable = t.inTable
	h.slices, last = swapRemove(h.slices, int(t.inHeader))
	last.inHeader = t.inHeader
	if len(h.slices) == 0 {
		bt.expiries.remove(h)
		if h.renewable() {
			delete(h.server.headers, h.name)
		}
	}
}

// releaseEntries removes a pointer's former entries from their groups and slices.
func (bt *BatchTable) releaseEntries(entries []sliceEntry) {
	for _, e := range entries {
		e.group.remove(e.inGroup)
		bt.release(e.slice)
	}
}

// Compact replaces t with a smaller slice if at most half of its objects are stored. Call it after
// storing the pointers of a new slice, because some may have been refused. When pointers are
// deleted later, the store compacts the slice by itself once a quarter is left.
func (bt *BatchTable) Compact(t *BatchSlice) {
	t.lastGroup = nil
	if t.held == 0 || 2*t.held > t.objects {
		return
	}
	entries := make([]*sliceEntry, 0, t.held)
	for _, g := range t.groups {
		for _, p := range g.pointers {
			entries = append(entries, p.entryIn(g))
		}
	}
	slices.SortFunc(entries, func(a, b *sliceEntry) int { return cmp.Compare(a.index, b.index) })
	indexes := make([]int32, len(entries))
	for i, e := range entries {
		indexes[i] = int32(e.index)
	}
	rest := *t
	rest.list, rest.objects = t.list.Subset(indexes), t.held
	for _, g := range rest.groups {
		g.slice = &rest
	}
	for at := range rest.Objects() {
		entries[0].index = uint16(at)
		entries = entries[1:]
	}
	bt.slices[t.inTable], t.header.slices[t.inHeader] = &rest, &rest
	// Reset t, because the caller may still store more pointers from it.
	t.held, t.groups = 0, nil
}
