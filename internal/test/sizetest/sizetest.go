// Package sizetest says how large the simulations and overlays of tests are.
package sizetest

import (
	"flag"
	"os"
	"slices"
	"testing"
)

// Variable is the environment variable that asks for the long tests if it is not empty.
const Variable = "TAPESTRY_LONG_TESTS"

// Of picks what a test plays with: small under go test -short, long if Variable is set, and
// usual otherwise. All three prove the same; larger ones meet rarer cases.
func Of[T any](small, usual, long T) T {
	switch {
	case short():
		return small
	case os.Getenv(Variable) != "":
		return long
	}
	return usual
}

// short is testing.Short, also for variables of packages: those are set before the flags are
// read, when testing.Short panics.
func short() bool {
	if !flag.Parsed() {
		return slices.Contains(os.Args, "-test.short") || slices.Contains(os.Args, "-test.short=true")
	}
	return testing.Short()
}
