package simcmd

import (
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/sim/explore"
)

func TestExploreTable(t *testing.T) {
	var out strings.Builder
	exploreTable(&out, explore.Result{Seed: 1, Runs: 2, Events: 300, Faults: map[string]int{"loss": 2, "kill": 1}})
	const want = "scenarios\t2, seed 1\nevents\t300\nwith kill\t1\nwith loss\t2\nfailed\t0\n"
	if out.String() != want {
		t.Errorf("got %q, want %q", &out, want)
	}
}

func TestExploreFailsIfNoScenarioRan(t *testing.T) {
	var out strings.Builder
	err := runExplore(&termui.UI{Out: &out, Err: &out}, explore.Options{Runs: 0, Budget: time.Nanosecond})
	if err == nil || !strings.Contains(err.Error(), "--budget 1ns was over") {
		t.Errorf("error %v, output %q", err, &out)
	}
}
