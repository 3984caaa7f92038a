package sim

import (
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/report"
)

// samples holds measurements of one quantity.
type samples []float64

func (s *samples) add(x float64) { *s = append(*s, x) }

func (s *samples) ms(d time.Duration) { s.add(milliseconds(d)) }

func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// at returns the q-quantile of sorted samples by the nearest-rank method.
func (s samples) at(q float64) float64 {
	if len(s) == 0 {
		return 0
	}
	i := int(math.Ceil(q*float64(len(s)))) - 1
	return s[min(max(i, 0), len(s)-1)]
}

func (s samples) sorted() samples {
	t := slices.Clone(s)
	slices.Sort(t)
	return t
}

func (s samples) quantiles() report.Quantiles {
	t := s.sorted()
	return report.Quantiles{P50: t.at(0.5), P90: t.at(0.9), P99: t.at(0.99)}
}

func (s samples) ends() report.Ends {
	t := s.sorted()
	return report.Ends{P50: t.at(0.5), P99: t.at(0.99)}
}

// percents returns the quantiles at 0 %, 1 % … 100 %.
func (s samples) percents() []float64 {
	if len(s) == 0 {
		return nil
	}
	t := s.sorted()
	all := make([]float64, 101)
	for i := range all {
		all[i] = t.at(float64(i) / 100)
	}
	return all
}

func (s samples) mean() float64 {
	if len(s) == 0 {
		return 0
	}
	sum := 0.0
	for _, x := range s {
		sum += x
	}
	return sum / float64(len(s))
}

// ratio returns part/whole, or 0 if whole is 0.
func ratio(part, whole int) float64 {
	if whole == 0 {
		return 0
	}
	return float64(part) / float64(whole)
}

// edges are the lower RTT bounds of the stretch bins.
var edges = [...]time.Duration{0, 5 * time.Millisecond, 20 * time.Millisecond, 60 * time.Millisecond}

// binned holds measurements in bins by RTT.
type binned [len(edges)]samples

func (b *binned) add(rtt time.Duration, x float64) {
	i := len(edges) - 1
	for rtt < edges[i] {
		i--
	}
	b[i].add(x)
}

// all returns the measurements of all bins.
func (b *binned) all() (s samples) { return slices.Concat(b[:]...) }

// magnitude returns the decimal order of magnitude of n, from 0 to 3.
func magnitude(n int) (m int) {
	for ; n >= 10 && m < magnitudes-1; n /= 10 {
		m++
	}
	return m
}

// magnitudes is the number of results of magnitude, for 0–9, 10–99, 100–999 and 1000 or more.
const magnitudes = 4

func (b *binned) report() (bins []report.Bin) {
	for i, s := range b {
		t := s.sorted()
		bin := report.Bin{FromMs: milliseconds(edges[i]), Count: len(t), P50: t.at(0.5), P90: t.at(0.9)}
		if i+1 < len(edges) {
			bin.ToMs = milliseconds(edges[i+1])
		}
		bins = append(bins, bin)
	}
	return bins
}
