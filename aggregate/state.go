package aggregate

import (
	"encoding/json"
	"maps"
	"time"
)

// The types in this file are CRDTs for tapestry's MergeValue: several nodes update one value
// without coordination, and the value eventually reflects all updates.

// Tally is a grow-only counter. Each writer stores its own cumulative count under its own key, and
// so must remember that count across restarts. tapestry's Counter needs no such bookkeeping.
//
//	node.MergeValue(ctx, "downloads", "stats", answer(aggregate.Tally{me: mine}))
type Tally map[string]int64

// Total returns the sum over all writers.
func (t Tally) Total() (sum int64) {
	for _, n := range t {
		sum += n
	}
	return sum
}

// Merge keeps the larger count of each writer.
func (t Tally) Merge(o Tally) (Tally, error) {
	both := Tally{}
	maps.Copy(both, t)
	for writer, n := range o {
		both[writer] = max(both[writer], n)
	}
	return both, nil
}

// Entries is a last-writer-wins map. Updates to a name are ordered by the wall clocks of the nodes
// that made them. With empty values, it serves as a set.
type Entries map[string]Entry

// Entry is the latest update to one name in Entries.
type Entry struct {
	Value   string `json:"value,omitempty"`
	Removed bool   `json:"removed,omitempty"`
	At      int64  `json:"at"` // time of the update, in Unix nanoseconds
}

// Put returns an update that sets name to value.
func Put(name, value string) Entries { return Entries{name: {Value: value, At: time.Now().UnixNano()}} }

// Remove returns an update that deletes name. It leaves a tombstone for two days, so that a delayed
// update cannot restore the entry. Tombstones do not count against the size limit of a merged
// value, but no entry can be added while there are more than about 500.
func Remove(name string) Entries { return Entries{name: {Removed: true, At: time.Now().UnixNano()}} }

// Values returns the entries that have not been removed.
func (e Entries) Values() map[string]string {
	values := make(map[string]string)
	for name, entry := range e {
		if !entry.Removed {
			values[name] = entry.Value
		}
	}
	return values
}

// weight returns the size of the encoding of the entries that have not been removed.
func (e Entries) weight() int {
	live := maps.Clone(e)
	maps.DeleteFunc(live, func(_ string, e Entry) bool { return e.Removed })
	if len(live) == 0 {
		return 0
	}
	b, _ := json.Marshal(live) // cannot fail for strings and integers
	return len(b)
}

// Merge keeps the latest update of each name, and drops expired tombstones.
func (e Entries) Merge(o Entries) (Entries, error) {
	both := Entries{}
	maps.Copy(both, e)
	newest := int64(0)
	for name, entry := range o {
		if old, known := both[name]; !known || supersedes(entry, old) {
			both[name] = entry
		}
	}
	for _, entry := range both {
		newest = max(newest, entry.At)
	}
	newest = min(newest, time.Now().UnixNano()) // One writer's fast clock must not expire tombstones.
	maps.DeleteFunc(both, func(_ string, e Entry) bool { return e.Removed && newest-e.At > int64(tombstoneTTL) })
	return both, nil
}

// tombstoneTTL is how long a removed entry is kept, measured against the timestamp of the newest
// update in the map. It exceeds the lifetime of a merged value, so that every copy that missed the
// removal expires first.
const tombstoneTTL = 49 * time.Hour

// supersedes reports whether update a wins over b. Ties are broken deterministically, so that all
// nodes converge.
func supersedes(a, b Entry) bool {
	switch {
	case a.At != b.At:
		return a.At > b.At
	case a.Removed != b.Removed:
		return a.Removed
	}
	return a.Value > b.Value
}
