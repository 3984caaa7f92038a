// Package regressions runs random, ordinary workloads with two versions of tapestry, and reports
// those that have become clearly worse. .ci/checks/regressions builds it with the working tree and
// with a release, so it may use only the public API of that release.
//
// It has only tests. All but those of the verdict need the build tag long.
package regressions

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// figures are the measurements of one run, by name. Less is better. A name includes the unit.
type figures map[string]float64

// failed is the name of the share of calls that have returned an error.
const failed = "failed %"

// added is the name of the mean distance by which the chosen servers exceed the nearest.
const added = "added ms"

// maxRuns is how often each version runs a workload before that counts as worse. Runs vary, because
// goroutines are scheduled at random. If both versions have the same good and bad outcomes, at most
// one in 4^maxRuns workloads is reported by chance.
const maxRuns = 7

// errBaseline means that the baseline has no figures for a workload.
var errBaseline = errors.New("the baseline has failed")

// A version runs one workload. run counts from 0, and varies the event's timing and the noise.
type version func(run int) (figures, error)

// judge describes the figures for which the best run of current is clearly worse than the worst run
// of baseline. It stops running the workload as soon as no figure is.
func judge(baseline, current version) (losses []string, _ error) {
	worst, best := figures{}, figures{}
	for run := range maxRuns {
		now, err := current(run)
		if err != nil {
			return nil, err
		}
		before, err := baseline(run)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", errBaseline, err)
		}
		if len(now) == 0 || !slices.Equal(now.names(), before.names()) {
			return nil, fmt.Errorf("cannot compare the figures %q with %q", now.names(), before.names())
		}
		if before[failed] > limit(failed, now[failed]) {
			now = now.withoutCosts() // A call that fails early takes little time and traffic.
		}
		if run == 0 {
			best = maps.Clone(now)
		}
		for name := range now {
			worst[name] = max(worst[name], before[name])
			best[name] = min(best[name], now[name])
		}
		losses = describeLosses(worst, best)
		if len(losses) == 0 {
			break
		}
	}
	return losses, nil
}

func (f figures) names() []string { return slices.Sorted(maps.Keys(f)) }

// withoutCosts returns f with all times and all traffic set to 0.
func (f figures) withoutCosts() figures {
	rest := maps.Clone(f)
	for name := range f {
		if strings.HasSuffix(name, "ms") || strings.HasPrefix(name, "kB") {
			rest[name] = 0
		}
	}
	return rest
}

func describeLosses(before, now figures) (losses []string) {
	for _, name := range before.names() {
		if now[name] > limit(name, before[name]) {
			losses = append(losses, fmt.Sprintf("%s %.1f -> %.1f", name, before[name], now[name]))
		}
	}
	return losses
}

// limit returns the highest value of a figure that is not clearly worse than before.
func limit(name string, before float64) float64 {
	switch {
	case strings.HasSuffix(name, "%"):
		return before + 3
	case name == added:
		return before + 2
	case name == "longest ms":
		return 2*before + 1000
	case strings.HasSuffix(name, "ms"):
		return 1.5*before + 25
	case strings.HasPrefix(name, "kB"):
		return 1.5*before + 1
	}
	return 1.5 * before
}
