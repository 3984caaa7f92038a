package values

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Merges is the validator for merged values, which are state-based CRDTs with a vector clock. A
// node that receives a second value for a key merges the two instead of choosing one.
type Merges struct {
	// Of returns the merge function of an application, or nil if this node has none.
	Of func(app string) func(values [][]byte) ([]byte, error)
	// Weight returns how many bytes of an application's value count against MaxWeight.
	Weight func(app string, value []byte) int
}

// The limits on updates of a merged value. They apply only before an update is acknowledged, so a
// value can exceed them when updates from the sides of a partition are merged.
const (
	// MaxWeight limits the weight of a value, which is its size without tombstones.
	MaxWeight = 8 << 10
	// maxSizeToAdd limits the size, tombstones included, after an update that adds weight.
	maxSizeToAdd = 32 << 10
	// maxSizeToGrow limits the size after an update that neither adds nor removes weight.
	maxSizeToGrow = 256 << 10
	// MaxWriters limits the number of writers.
	MaxWriters = 1024
)

// MergeSpace is the key namespace of merged values.
const MergeSpace = "merge"

// mergeKey returns the store key for an application's merged value.
func mergeKey(app, key string) string {
	return "/" + MergeSpace + "/" + idspace.Hash(fmt.Appendf(nil, "%d/%s/%s", len(app), app, key)).String()
}

// isMerged reports whether key belongs to a merged value.
func isMerged(key string) bool { return strings.HasPrefix(key, "/"+MergeSpace+"/") }

// ErrNoRoom reports that an update would exceed the size or writer limit of a merged value. Its
// text must not change: peers match it in remote errors.
var ErrNoRoom = errors.New("the merged value has no room for the update")

var errNoMerger = errors.New("no merger is registered for the application")

// Validate checks only the encoding, because it runs after a restart before the application has
// registered its merge function.
func (Merges) Validate(_ string, value []byte) error {
	_, err := wire.Unpack(value, new(wire.MergedValue))
	return err
}

// Select always fails, because merged values are merged, not ranked.
func (Merges) Select(string, [][]byte) (int, error) {
	return 0, errors.New("merged values cannot be ranked")
}

// Merge returns the merge of the encoded values a and b. a may be empty.
func (m Merges) Merge(a, b []byte) ([]byte, error) {
	if len(a) == 0 {
		if v, err := wire.Unpack(b, new(wire.MergedValue)); err != nil || m.Of(v.App) == nil {
			return nil, errors.Join(err, errNoMerger)
		}
		return b, nil
	}
	left, err := wire.Unpack(a, new(wire.MergedValue))
	if err != nil {
		return nil, err
	}
	right, err := wire.Unpack(b, new(wire.MergedValue))
	if err != nil {
		return nil, err
	}
	switch {
	case covers(left.Clocks, right.Clocks):
		// Keep a's bytes, so that replicas converge even if merging reorders them.
		return a, nil
	case covers(right.Clocks, left.Clocks):
		return b, nil
	case left.App != right.App:
		return nil, fmt.Errorf("cannot merge values of applications %q and %q", left.App, right.App)
	}
	both, err := m.both(left, right)
	if err != nil {
		return nil, err
	}
	return wire.Pack(both), nil
}

// mergeValues is like Merge, but either value may be empty. The result is as old as the younger.
func (m Merges) mergeValues(a, b Value) (Value, error) {
	if len(b.Bytes) == 0 {
		return a, nil
	}
	both, err := m.Merge(a.Bytes, b.Bytes)
	if len(a.Bytes) > 0 && a.Put.After(b.Put) {
		b.Put = a.Put
	}
	return Value{Bytes: both, Put: b.Put}, err
}

// add merges delta into base, and advances the clock to by. Merge cannot do this, because it would
// take the newer clock to mean that delta already includes the writer's earlier updates.
func (m Merges) add(base *wire.MergedValue, delta []byte, by *wire.Clock) (*wire.MergedValue, error) {
	own := &wire.MergedValue{App: base.App, Value: delta, Clocks: []*wire.Clock{by}}
	if len(base.Clocks) > 0 {
		return m.both(base, own)
	}
	_, err := m.both(own, own) // Reject a first update that other nodes could never merge.
	return own, err
}

func (m Merges) both(a, b *wire.MergedValue) (both *wire.MergedValue, err error) {
	merge := m.Of(a.App)
	if merge == nil {
		return nil, errNoMerger
	}
	both = &wire.MergedValue{App: a.App, Clocks: Latest(a.Clocks, b.Clocks)}
	if both.Value, err = merge([][]byte{slices.Clone(a.Value), slices.Clone(b.Value)}); err != nil {
		return nil, err
	}
	if size := proto.Size(both); size > wire.MaxMergedValue || len(both.Clocks) > wire.MaxClocks {
		return nil, fmt.Errorf("%w: %d bytes by %d writers cannot be stored", ErrNoRoom, size, len(both.Clocks))
	}
	return both, nil
}

func (m Merges) weight(v *wire.MergedValue) int {
	if len(v.Value) == 0 {
		return 0
	}
	return m.Weight(v.App, v.Value)
}

// checkUpdate applies the limits to an update that turns before into after. An update that removes
// weight always fits. adds reports whether the update adds weight; the roots must then check it
// again, because before may lack the updates of other writers.
func (m Merges) checkUpdate(before, after *wire.MergedValue) (adds bool, err error) {
	from, to := m.weight(before), m.weight(after)
	switch {
	case to < from:
	case len(after.Clocks) > max(len(before.Clocks), MaxWriters):
		err = fmt.Errorf("%w: it has %d writers already", ErrNoRoom, len(before.Clocks))
	case to > from:
		err = checkSize(to, len(after.Value), maxSizeToAdd)
	case len(after.Value) > len(before.Value):
		err = checkSize(0, len(after.Value), maxSizeToGrow)
	}
	return to > from, err
}

// checkStored applies the size limits to an update at a root, which turns the encoded value before
// into after.
func (m Merges) checkStored(before, after []byte) error {
	if len(after) <= MaxWeight {
		return nil
	}
	from, err := wire.Unpack(before, new(wire.MergedValue))
	if err != nil {
		return err
	}
	to, err := wire.Unpack(after, new(wire.MergedValue))
	if err != nil {
		return err
	}
	if weight := m.weight(to); weight > m.weight(from) {
		return checkSize(weight, len(to.Value), maxSizeToAdd)
	}
	return nil
}

func checkSize(weight, size, maxSize int) error {
	switch {
	case weight > MaxWeight:
		return fmt.Errorf("%w: %d bytes, at most %d allowed", ErrNoRoom, weight, MaxWeight)
	case size > maxSize:
		return fmt.Errorf("%w: %d bytes with its tombstones, at most %d allowed", ErrNoRoom, size, maxSize)
	}
	return nil
}

// covers reports whether the vector clock a includes every update in b.
func covers(a, b []*wire.Clock) bool {
	seen := make(map[uint64]uint64, len(a))
	for _, c := range a {
		seen[c.Writer] = c.Count
	}
	return !slices.ContainsFunc(b, func(c *wire.Clock) bool { return seen[c.Writer] < c.Count })
}

// Latest returns the element-wise maximum of two vector clocks, sorted by writer.
func Latest(a, b []*wire.Clock) (all []*wire.Clock) {
	all = slices.Concat(a, b)
	slices.SortFunc(all, func(x, y *wire.Clock) int {
		return cmp.Or(cmp.Compare(x.Writer, y.Writer), cmp.Compare(y.Count, x.Count))
	})
	return slices.CompactFunc(all, func(x, y *wire.Clock) bool { return x.Writer == y.Writer })
}
