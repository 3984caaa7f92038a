package regressions

import (
	"errors"
	"slices"
	"testing"
)

// cycle returns a version whose runs have the given values of one figure in turn.
func cycle(name string, values ...float64) version {
	return func(run int) (figures, error) { return figures{name: values[run%len(values)]}, nil }
}

func TestVerdictLimits(t *testing.T) {
	for _, c := range []struct {
		name                    string
		before, accepted, worse float64
	}{
		{"failed %", 0, 3, 3.1},
		{"failed %", 50, 53, 53.1},
		{"p50 ms", 2, 28, 29},
		{"p95 ms", 1000, 1525, 1526},
		{"added ms", 10, 12, 12.1},
		{"longest ms", 500, 2000, 2001},
		{"kB per call", 2, 4, 4.1},
		{"duplicates", 0, 0, 1},
		{"duplicates", 10, 15, 16},
	} {
		for now, want := range map[float64]int{0: 0, c.accepted: 0, c.worse: 1} {
			losses, err := judge(cycle(c.name, c.before), cycle(c.name, now))
			if err != nil || len(losses) != want {
				t.Errorf("%s %v -> %v: got %q, %v; want %d losses", c.name, c.before, now, losses, err, want)
			}
		}
	}
}

func TestVerdictOnVaryingRuns(t *testing.T) {
	const name = "failed %"
	allButLast := func(usual, last float64) version {
		return cycle(name, append(slices.Repeat([]float64{usual}, maxRuns-1), last)...)
	}
	for _, c := range []struct {
		name              string
		baseline, current version
		want              []string
	}{
		{"always worse", cycle(name, 1, 2), cycle(name, 20, 10), []string{"failed % 2.0 -> 10.0"}},
		{"one good run", cycle(name, 0), allButLast(10, 0), nil},
		{"one bad run of the baseline", allButLast(0, 10), cycle(name, 10), nil},
		{"the same outcomes", cycle(name, 0, 10), cycle(name, 10, 0), nil},
	} {
		losses, err := judge(c.baseline, c.current)
		if err != nil || !slices.Equal(losses, c.want) {
			t.Errorf("%s: got %q, %v; want %q", c.name, losses, err, c.want)
		}
	}
}

func TestVerdictWhenFewerCallsFail(t *testing.T) {
	baseline := func(int) (figures, error) {
		return figures{failed: 90, "p50 ms": 20, "kB per call": 1, "duplicates": 0}, nil
	}
	for share, want := range map[float64]int{0: 1, 88: 3} {
		current := func(int) (figures, error) {
			return figures{failed: share, "p50 ms": 220, "kB per call": 9, "duplicates": 1}, nil
		}
		if losses, err := judge(baseline, current); err != nil || len(losses) != want {
			t.Errorf("%v%% fail: got %q, %v; want %d losses", share, losses, err, want)
		}
	}
}

func TestVerdictNeedsOneRunIfNothingIsWorse(t *testing.T) {
	runs := 0
	same := func(int) (figures, error) {
		runs++
		return figures{"p50 ms": 1}, nil
	}
	if _, err := judge(same, same); err != nil || runs != 2 {
		t.Errorf("got %d runs and %v, want one run of each version", runs, err)
	}
}

func TestVerdictWithoutFigures(t *testing.T) {
	works := cycle("p50 ms", 1)
	crashes := func(int) (figures, error) { return nil, errors.New("crash") }
	empty := func(int) (figures, error) { return figures{}, nil }
	for _, c := range []struct {
		name              string
		baseline, current version
		blamesBaseline    bool
	}{
		{"the baseline crashes", crashes, works, true},
		{"the current version crashes", works, crashes, false},
		{"both crash", crashes, crashes, false},
		{"no figures", empty, empty, false},
		{"other figures", works, cycle("p95 ms", 1), false},
	} {
		_, err := judge(c.baseline, c.current)
		if err == nil || errors.Is(err, errBaseline) != c.blamesBaseline {
			t.Errorf("%s: got the error %v", c.name, err)
		}
	}
}
