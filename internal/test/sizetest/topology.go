package sizetest

import (
	"os"
	"path/filepath"
	"testing"
)

// EachTopology runs test in parallel subtests: on a generated topology, and also on the round-trip
// times measured on PlanetLab if $TAPESTRY_DATA names the directory that holds them. matrix is the
// value for sim.Config.RTTMatrix.
func EachTopology(t *testing.T, test func(t *testing.T, matrix string)) {
	t.Helper()
	run := func(name, matrix string) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, matrix)
		})
	}
	run("generated", "")
	if dir := os.Getenv("TAPESTRY_DATA"); dir != "" {
		run("planetlab", filepath.Join(dir, "planetlab-490.rtt.csv.gz"))
	}
}
