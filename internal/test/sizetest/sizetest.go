// Package sizetest selects the sizes and the random seeds of tests that simulate overlays.
//
// A test in the default run asserts an invariant that holds for every seed, or replays a regression
// seed. A statistical comparison needs many seeds or a large overlay, so it belongs to the long
// run: a whole test in a file with the build tag "long", a single assertion behind Long.
//
//	TAPESTRY_LONG_TESTS=1 go test -tags long -timeout 0 ./internal/sim/...
//
// A comparison with few seeds is flaky with its real bound, and proves nothing with a loose one.
// With this rule, a failure of the default run is always a bug, but only the long run finds a
// regression in stretch or traffic.
package sizetest

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"testing"
)

const (
	// Variable is the environment variable that selects the long run if it is not empty.
	Variable = "TAPESTRY_LONG_TESTS"
	// OffsetVariable is the environment variable that holds the number that Shift adds to seeds.
	OffsetVariable = "TAPESTRY_SEED_OFFSET"
	// SearchVariable is the environment variable that holds the first seed of Search.
	SearchVariable = "TAPESTRY_FIRST_SEED"
)

// Of returns small under go test -short, long in the long run, and usual otherwise. It is for
// sizes, durations and numbers of seeds, not for bounds: a test asserts the same at every size.
func Of[T any](small, usual, long T) T {
	switch {
	case short():
		return small
	case Long():
		return long
	}
	return usual
}

// Long reports whether this is the long run.
func Long() bool { return !short() && os.Getenv(Variable) != "" }

// short is like testing.Short, but also works in initializers of package variables. They run before
// the flags are parsed, when testing.Short panics.
func short() bool {
	if !flag.Parsed() {
		return slices.Contains(os.Args, "-test.short") || slices.Contains(os.Args, "-test.short=true")
	}
	return testing.Short()
}

// Seeds returns n consecutive seeds, starting with first.
func Seeds(first uint64, n int) []uint64 {
	seeds := make([]uint64, n)
	for i := range seeds {
		seeds[i] = first + uint64(i)
	}
	return seeds
}

// Search returns the seeds for a test of random histories: n consecutive ones, starting with first
// or with the value of SearchVariable. .ci/long finds the tests that call it, repeats them with new
// seeds while its budget lasts, and counts those from the log.
func Search(t testing.TB, first uint64, n int) []uint64 {
	t.Helper()
	first = number(t, SearchVariable, first)
	t.Logf("searching %d seeds from %d", n, first)
	return Seeds(first, n)
}

// Regressions returns cases that once failed: all of them, or only the first under go test -short.
func Regressions[T any](cases ...T) []T { return cases[:Of(1, len(cases), len(cases))] }

// EachSeed runs test for each seed, in parallel subtests.
func EachSeed(t *testing.T, seeds []uint64, test func(t *testing.T, seed uint64)) {
	t.Helper()
	for _, seed := range seeds {
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			suggestTrace(t)
			test(t, seed)
		})
	}
}

// Shift adds the value of OffsetVariable, if it is set, to a seed. Test harnesses pass every seed
// through Shift, so that one can check that a test does not depend on its particular seeds.
func Shift(t testing.TB, seed uint64) uint64 {
	t.Helper()
	return seed + number(t, OffsetVariable, 0)
}

// number returns the value of an environment variable, or unset if it is empty.
func number(t testing.TB, variable string, unset uint64) uint64 {
	t.Helper()
	text := os.Getenv(variable)
	if text == "" {
		return unset
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("%s: %v", variable, err)
	}
	return n
}
