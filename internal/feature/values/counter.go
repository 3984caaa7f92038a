package values

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A counter is a merged value with one share per writer. Only a share's writer changes it, so the
// share with the higher count is the newer one.

// A share is the sum of one writer's additions to a counter. It is encoded as three big-endian
// 64-bit numbers, and a counter as its shares in ascending order of their writers.
type share struct {
	Writer uint64
	Count  uint64 // the count of the writer's clock at its latest addition
	Sum    int64
}

const shareSize = 24

func decodeShares(b []byte) ([]share, error) {
	if len(b)%shareSize != 0 {
		return nil, fmt.Errorf("counter of %d bytes, want a multiple of %d", len(b), shareSize)
	}
	shares := make([]share, len(b)/shareSize)
	_, err := binary.Decode(b, binary.BigEndian, shares)
	return shares, err
}

func encodeShares(shares []share) ([]byte, error) {
	return binary.Append(nil, binary.BigEndian, shares)
}

// mergeCounters is the merge function for counters.
func mergeCounters(a, b []byte) ([]byte, error) {
	left, errLeft := decodeShares(a)
	right, errRight := decodeShares(b)
	if err := errors.Join(errLeft, errRight); err != nil {
		return nil, err
	}
	all := slices.Concat(left, right)
	slices.SortFunc(all, func(x, y share) int {
		return cmp.Or(cmp.Compare(x.Writer, y.Writer), cmp.Compare(y.Count, x.Count), cmp.Compare(y.Sum, x.Sum))
	})
	return encodeShares(slices.CompactFunc(all, func(x, y share) bool { return x.Writer == y.Writer }))
}

// totalOf returns the sum of all shares. The shares may wrap around, as long as the total fits.
func totalOf(shares []share) (total int64) {
	for _, s := range shares {
		total += s.Sum
	}
	return total
}

// Count adds n to a counter, and returns its total. If n is 0, it only reads. Errors are as for Do.
func (m Merged) Count(ctx context.Context, n int64) (total int64, err error) {
	var delta DeltaFunc
	if n != 0 {
		delta = func(value []byte, by *wire.Clock) ([]byte, error) { return addShare(value, by, n) }
	}
	v, err := m.Do(ctx, delta, nil)
	if err != nil {
		return 0, err
	}
	shares, err := decodeShares(v.Value)
	return totalOf(shares), err
}

// addShare returns the share of the writer by, after it has added n to the counter value.
func addShare(value []byte, by *wire.Clock, n int64) ([]byte, error) {
	shares, err := decodeShares(value)
	if err != nil {
		return nil, err
	}
	if total := totalOf(shares); (total+n > total) != (n > 0) {
		return nil, fmt.Errorf("%w: %d + %d overflows", ErrNoRoom, total, n)
	}
	own := share{by.Writer, by.Count, n}
	if i := slices.IndexFunc(shares, func(s share) bool { return s.Writer == by.Writer }); i >= 0 {
		own.Sum += shares[i].Sum
	}
	return encodeShares([]share{own})
}
