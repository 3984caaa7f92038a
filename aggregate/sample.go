package aggregate

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"math"
	"math/rand/v2"
	"slices"
)

// Sample is a uniform random sample of the nodes' values (bottom-k sampling). Each node draws a
// random number, and merging keeps the values with the smallest numbers. Routing messages to random
// identifiers would give a biased sample, because nodes own unequal shares of the identifier space.
type Sample struct {
	Most  int     `json:"most"` // maximum sample size
	Drawn []Drawn `json:"drawn"`
}

// Drawn is a sampled value with the random number that its node drew.
type Drawn struct {
	Number uint64 `json:"number"`
	Value  string `json:"value"`
}

// Draw returns a Sample with one value, which merging can grow to limit values. All nodes must use
// the same limit.
func Draw(limit int, value string) Sample { return Sample{limit, []Drawn{{rand.Uint64(), value}}} }

// Values returns the sampled values in random order.
func (s Sample) Values() (values []string) {
	for _, d := range s.Drawn {
		values = append(values, d.Value)
	}
	return values
}

// Merge returns the values of s and o that have the smallest random numbers.
func (s Sample) Merge(o Sample) (Sample, error) {
	both := Sample{max(s.Most, o.Most), slices.Concat(s.Drawn, o.Drawn)}
	slices.SortFunc(both.Drawn, func(a, b Drawn) int { return cmp.Or(cmp.Compare(a.Number, b.Number), cmp.Compare(a.Value, b.Value)) })
	both.Drawn = both.Drawn[:min(len(both.Drawn), max(both.Most, 0))]
	return both, nil
}

// Distinct estimates the number of distinct values with a k-minimum-values sketch: it keeps the
// smallest hashes, whose magnitude shrinks as the number of values grows. Fewer than 1000 values
// are counted exactly. Above that, the standard error is about 3 %.
type Distinct struct {
	Hashes []uint64 `json:"hashes"`
}

// maxHashes is the size of the sketch. Its JSON encoding takes up to 21 000 bytes.
const maxHashes = 1000

// Different returns the sketch of the given values.
func Different(values ...string) (d Distinct) {
	for _, value := range values {
		sum := sha256.Sum256([]byte(value))
		d.Hashes = append(d.Hashes, binary.BigEndian.Uint64(sum[:]))
	}
	return d.smallest()
}

func (d Distinct) smallest() Distinct {
	slices.Sort(d.Hashes)
	d.Hashes = slices.Compact(d.Hashes)
	d.Hashes = d.Hashes[:min(len(d.Hashes), maxHashes)]
	return d
}

// Merge returns the sketch of the union of both sets of values.
func (d Distinct) Merge(o Distinct) (Distinct, error) {
	return Distinct{slices.Concat(d.Hashes, o.Hashes)}.smallest(), nil
}

// Count returns the estimated number of distinct values.
func (d Distinct) Count() int {
	if len(d.Hashes) < maxHashes {
		return len(d.Hashes)
	}
	return int(math.Round((maxHashes - 1) / (float64(d.Hashes[maxHashes-1]) / math.MaxUint64)))
}
