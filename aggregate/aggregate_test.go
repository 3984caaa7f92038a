package aggregate_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/aggregate"
	"pgregory.net/rapid"
)

// mergeAll encodes one response per node and merges the responses in random order, as an overlay
// does.
func mergeAll[T aggregate.Mergeable[T]](t interface {
	Helper()
	Fatal(...any)
}, nodes []T) T {
	t.Helper()
	var answers [][]byte
	for _, n := range nodes {
		a, err := aggregate.Answer(n)
		if err != nil {
			t.Fatal(err)
		}
		answers = append(answers, a)
	}
	var merger tapestry.Merger = aggregate.Merger[T]{}
	for len(answers) > 1 {
		rand.Shuffle(len(answers), func(i, j int) { answers[i], answers[j] = answers[j], answers[i] })
		both, err := merger.Merge(answers[0], answers[1])
		if err != nil {
			t.Fatal(err)
		}
		answers = append(answers[2:], both)
	}
	all, err := aggregate.Read[T](slices.Concat(answers...))
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// mapValues converts each number to one node's response.
func mapValues[T any](xs []float64, of func(int, float64) T) (all []T) {
	for i, x := range xs {
		all = append(all, of(i, x))
	}
	return all
}

func TestMergeIsOrderIndependent(t *testing.T) {
	bounds := []float64{-1, 0, 10}
	rapid.Check(t, func(t *rapid.T) {
		var xs []float64
		for _, x := range rapid.SliceOfN(rapid.IntRange(-20, 20), 1, 40).Draw(t, "numbers") {
			xs = append(xs, float64(x))
		}
		var sum float64
		var counts [4]int
		for _, x := range xs {
			sum += x
			for i := range counts {
				if (i == 0 || x >= bounds[i-1]) && (i == 3 || x < bounds[i]) {
					counts[i]++
				}
			}
		}
		want := aggregate.Numbers{Count: len(xs), Sum: sum, Min: slices.Min(xs), Max: slices.Max(xs)}
		if got := mergeAll(t, mapValues(xs, func(_ int, x float64) aggregate.Numbers { return aggregate.Number(x) })); got != want {
			t.Errorf("%+v, want %+v", got, want)
		}
		h := mergeAll(t, mapValues(xs, func(_ int, x float64) aggregate.Histogram { return aggregate.In(bounds, x) }))
		if !slices.Equal(h.Counts, counts[:]) {
			t.Errorf("%v, want %v", h.Counts, counts)
		}
		groups := mergeAll(t, mapValues(xs, func(i int, x float64) aggregate.Groups {
			return aggregate.Groups{fmt.Sprint(i % 2): aggregate.Number(x)}
		}))
		if n := groups["0"].Count; n != (len(xs)+1)/2 || groups["1"].Count != len(xs)-n {
			t.Errorf("%+v", groups)
		}
		top := mergeAll(t, mapValues(xs, func(i int, x float64) aggregate.Top { return aggregate.Ranked(3, fmt.Sprintf("%02d", i), x) }))
		slices.Sort(xs)
		slices.Reverse(xs)
		for i, item := range top.Items {
			if len(top.Items) != min(3, len(xs)) || item.Value != xs[i] {
				t.Errorf("%+v, want %v", top.Items, xs)
			}
		}
	})
}

// Distinct must estimate within 10 %, and Sample must pass a chi-squared test for uniformity. A
// uniform sample fails that test less than once in a million runs.
func TestDistinctAccuracyAndSampleUniformity(t *testing.T) {
	for _, values := range []int{1, 900, 10_000} {
		var nodes []aggregate.Distinct
		for i := range 2 * values {
			nodes = append(nodes, aggregate.Different(fmt.Sprint(i%values), fmt.Sprint(i%(values+1)/2)))
		}
		all := aggregate.Distinct{}
		for _, n := range nodes {
			all, _ = all.Merge(n)
		}
		if got := all.Count(); math.Abs(float64(got-values)) > 0.1*float64(values) || (values < 1000 && got != values) {
			t.Errorf("%d values, counted %d", values, got)
		}
	}
	const nodes, draws, rounds = 50, 5, 20_000
	times := make(map[string]int)
	for range rounds {
		var s aggregate.Sample
		for i := range nodes {
			s, _ = s.Merge(aggregate.Draw(draws, fmt.Sprint(i)))
		}
		for _, value := range s.Values() {
			times[value]++
		}
	}
	square, expected := 0.0, float64(rounds*draws)/nodes
	for i := range nodes {
		square += math.Pow(float64(times[fmt.Sprint(i)])-expected, 2) / expected
	}
	if square > 112 { // 49 degrees of freedom
		t.Errorf("chi square is %.1f", square)
	}
}

func TestMergerRejectsInvalidResponses(t *testing.T) {
	var m aggregate.Merger[aggregate.Histogram]
	one, err := aggregate.Answer(aggregate.In([]float64{1}, 0))
	other, _ := aggregate.Answer(aggregate.In([]float64{2}, 0))
	if err != nil {
		t.Fatal(err)
	}
	for _, pair := range [][2][]byte{{one, other}, {one, []byte("[]")}, {[]byte("{"), one}} {
		if _, err := m.Merge(pair[0], pair[1]); err == nil {
			t.Errorf("%s and %s were merged", pair[0], pair[1])
		}
	}
	if _, err := aggregate.Answer(aggregate.Number(math.Inf(1))); err == nil {
		t.Error("Answer accepted an infinite number")
	}
	if n, err := aggregate.Read[aggregate.Numbers](nil); err != nil || !reflect.DeepEqual(n, aggregate.Numbers{}) || n.Mean() != 0 {
		t.Errorf("empty response: %+v, %v", n, err)
	}
}

func TestAnswerRejectsUnencodableValues(t *testing.T) {
	for text, good := range map[string]bool{"\xff": false, "a\x8f": false, `\ufffd`: true, `\\ufffd`: true, "\ufffd": true, "für": true} {
		if _, err := aggregate.Answer(aggregate.Put("name", text)); (err == nil) != good {
			t.Errorf("%q: %v", text, err)
		}
	}
	if _, err := aggregate.Answer(aggregate.In([]float64{1, 2}, math.NaN())); err == nil {
		t.Error("Answer accepted a histogram of NaN")
	}
}

func TestEntriesTombstonesExpire(t *testing.T) {
	day := int64(24 * time.Hour)
	old := aggregate.Entries{"gone": {Removed: true, At: day}, "there": {Value: "1", At: day}}
	for at, want := range map[int64]int{2 * day: 3, 4 * day: 2} {
		both, err := old.Merge(aggregate.Entries{"new": {Value: "2", At: at}})
		if err != nil || len(both) != want || len(both.Values()) != 2 {
			t.Errorf("%v, %v", both, err)
		}
	}
}
