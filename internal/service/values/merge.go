package values

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Merges is the validator of merged values. None of these is better than another: a node that has
// one and gets another keeps both in one.
type Merges struct {
	// Of returns how the values of an application are merged, nil if this node cannot.
	Of func(app string) func(values [][]byte) ([]byte, error)
}

// MergeSpace is the beginning of the keys of merged values.
const MergeSpace = "merge"

// MergeKey is the key of a merged value.
func MergeKey(app, key string) string {
	return "/" + MergeSpace + "/" + idspace.Hash(fmt.Appendf(nil, "%d/%s/%s", len(app), app, key)).String()
}

// IsMerged reports whether the values of a key merge.
func IsMerged(key string) bool { return strings.HasPrefix(key, "/"+MergeSpace+"/") }

// ErrNoRoom says that a merged value has no room for an update.
var ErrNoRoom = errors.New("the merged value has no room for the update")

var errNoMerger = errors.New("this node cannot merge the values of the application")

// Validate accepts every merged value. After a restart it is asked before the program has said how
// to merge.
func (Merges) Validate(_ string, value []byte) error {
	_, err := wire.Unpack(value, new(wire.MergedValue))
	return err
}

// Select is for values of which one is the best. Merged ones have none.
func (Merges) Select(string, [][]byte) (int, error) {
	return 0, errors.New("merged values are not chosen from")
}

// Merge returns a value with everything that is in a and b. a may be empty.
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
	case Covers(left.Clocks, right.Clocks): // so two nodes agree, even if merging puts things in another order
		return a, nil
	case Covers(right.Clocks, left.Clocks):
		return b, nil
	case left.App != right.App:
		return nil, fmt.Errorf("values of %q and %q", left.App, right.App)
	}
	both, err := m.both(left, right)
	if err != nil {
		return nil, err
	}
	return wire.Pack(both), nil
}

// Add returns a value with an update that comes after all that its writer has seen. The clocks of
// the two do not say so: an update has only what is new.
func (m Merges) Add(seen *wire.MergedValue, delta []byte, by *wire.Clock) (*wire.MergedValue, error) {
	own := &wire.MergedValue{App: seen.App, Value: delta, Clocks: []*wire.Clock{by}}
	if len(seen.Clocks) > 0 {
		return m.both(seen, own)
	}
	_, err := m.both(own, own) // others could never merge an update with which this fails
	return own, err
}

func (m Merges) both(a, b *wire.MergedValue) (both *wire.MergedValue, err error) {
	merge := m.Of(a.App)
	if merge == nil {
		return nil, errNoMerger
	}
	both = &wire.MergedValue{App: a.App, Clocks: Latest(a.Clocks, b.Clocks)}
	if both.Value, err = merge([][]byte{a.Value, b.Value}); err != nil {
		return nil, err
	}
	if len(both.Value) > wire.MaxMerged || len(both.Clocks) > wire.MaxClocks {
		return nil, fmt.Errorf("%w: %d bytes by %d writers, at most %d and %d allowed", ErrNoRoom, len(both.Value), len(both.Clocks), wire.MaxMerged, wire.MaxClocks)
	}
	return both, nil
}

// Covers reports whether whoever has seen a has seen all that b has.
func Covers(a, b []*wire.Clock) bool {
	seen := make(map[uint64]uint64, len(a))
	for _, c := range a {
		seen[c.Writer] = c.Count
	}
	return !slices.ContainsFunc(b, func(c *wire.Clock) bool { return seen[c.Writer] < c.Count })
}

// Latest has what a and b have seen together.
func Latest(a, b []*wire.Clock) (all []*wire.Clock) {
	all = slices.Concat(a, b)
	slices.SortFunc(all, func(x, y *wire.Clock) int {
		return cmp.Or(cmp.Compare(x.Writer, y.Writer), cmp.Compare(y.Count, x.Count))
	})
	return slices.CompactFunc(all, func(x, y *wire.Clock) bool { return x.Writer == y.Writer })
}
