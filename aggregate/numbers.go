package aggregate

import (
	"cmp"
	"errors"
	"maps"
	"math"
	"slices"
)

// Numbers summarizes a set of numbers by their count, sum, minimum and maximum.
type Numbers struct {
	Count int     `json:"count"`
	Sum   float64 `json:"sum"`
	Min   float64 `json:"min"`
	Max   float64 `json:"max"`
}

// Number returns the summary of the single number x.
func Number(x float64) Numbers { return Numbers{1, x, x, x} }

// Mean returns the arithmetic mean, or zero if Count is zero.
func (n Numbers) Mean() float64 { return n.Sum / float64(max(n.Count, 1)) }

// Merge returns the summary of the numbers of both n and o.
func (n Numbers) Merge(o Numbers) (Numbers, error) {
	switch {
	case n.Count == 0:
		return o, nil
	case o.Count == 0:
		return n, nil
	}
	return Numbers{n.Count + o.Count, n.Sum + o.Sum, min(n.Min, o.Min), max(n.Max, o.Max)}, nil
}

// Groups holds one summary per name, such as the load per zone. A response is limited to
// tapestry.MaxPayload bytes, which is enough for about 500 names.
type Groups map[string]Numbers

// Merge merges the summaries of g and o by name.
func (g Groups) Merge(o Groups) (Groups, error) {
	both := Groups{}
	maps.Copy(both, g)
	for name, numbers := range o {
		both[name], _ = both[name].Merge(numbers)
	}
	return both, nil
}

// Histogram counts numbers in buckets. Counts[i] is the count of numbers x with Bounds[i-1] <= x <
// Bounds[i]; the first and last buckets are unbounded on one side.
type Histogram struct {
	Bounds []float64 `json:"bounds"`
	Counts []int     `json:"counts"`
}

// In returns a histogram of the single number x. The bounds must be ascending and the same on all
// nodes.
func In(bounds []float64, x float64) Histogram {
	if math.IsNaN(x) {
		return Histogram{Bounds: []float64{x}} // makes Answer fail, as NaN does in other types
	}
	h := Histogram{bounds, make([]int, len(bounds)+1)}
	at, exact := slices.BinarySearch(bounds, x)
	if exact {
		at++
	}
	h.Counts[at] = 1
	return h
}

// Merge returns the sum of both histograms. It fails if their bounds differ.
func (h Histogram) Merge(o Histogram) (Histogram, error) {
	switch {
	case len(h.Counts) == 0:
		return o, nil
	case len(o.Counts) == 0:
		return h, nil
	case !slices.Equal(h.Bounds, o.Bounds) || len(h.Counts) != len(o.Counts):
		return h, errors.New("histograms with different bounds")
	}
	both := Histogram{h.Bounds, slices.Clone(h.Counts)}
	for i, n := range o.Counts {
		both.Counts[i] += n
	}
	return both, nil
}

// Top is a top-k list of named numbers, in descending order.
type Top struct {
	Most  int     `json:"most"` // maximum length of Items
	Items []Named `json:"items"`
}

// Named is a number with a label, such as the name of the node that reported it.
type Named struct {
	Name  string  `json:"name"`
	Value float64 `json:"value"`
}

// Ranked returns a Top with one item, which merging can grow to limit items. All nodes must use the
// same limit.
func Ranked(limit int, name string, x float64) Top { return Top{limit, []Named{{name, x}}} }

// Merge returns the largest items of t and o.
func (t Top) Merge(o Top) (Top, error) {
	both := Top{max(t.Most, o.Most), slices.Concat(t.Items, o.Items)}
	slices.SortFunc(both.Items, func(a, b Named) int { return cmp.Or(cmp.Compare(b.Value, a.Value), cmp.Compare(a.Name, b.Name)) })
	both.Items = both.Items[:min(len(both.Items), max(both.Most, 0))]
	return both, nil
}
