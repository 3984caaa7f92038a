package tapestrytest_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry/internal/trace"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// The nodes start at different times, but their lines are on one clock.
func TestTraceOfHostsIsInOrder(t *testing.T) {
	path := filepath.Join(t.TempDir(), "trace")
	t.Setenv(trace.Variable, path)
	synctest.Test(t, func(*testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		for range 3 {
			o.Add("")
		}
	})
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	last, dialers := 0.0, map[string]bool{}
	for line := range strings.Lines(string(text)) {
		var at float64
		var node, verb string
		_, err := fmt.Sscan(line, &at, &node, &verb)
		if err != nil || at < last {
			t.Fatalf("%q follows the time %v: %v", line, last, err)
		}
		last = at
		if verb == "dialed" {
			dialers[node] = true
		}
	}
	if len(dialers) < 2 {
		t.Errorf("%d nodes have dialed, want both that have joined", len(dialers))
	}
}
