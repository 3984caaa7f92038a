package envtest

import (
	"testing"

	"github.com/cockroachdb/datadriven"
)

// Tell runs the data-driven test files under dir, each of which may contain several scenarios. The
// command "new" calls begin to start a scenario. All other commands are passed to run, and their
// output is what the scenario's Drain returns.
func Tell[S interface{ Drain() string }](t *testing.T, dir string,
	begin func(*testing.T, *datadriven.TestData) S, run func(S, *testing.T, *datadriven.TestData),
) {
	datadriven.Walk(t, dir, func(t *testing.T, path string) {
		var s S
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			if d.Cmd == "new" {
				s = begin(t, d)
				return ""
			}
			run(s, t, d)
			return s.Drain()
		})
	})
}
