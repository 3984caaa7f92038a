package simcmd

import (
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/sim/explore"
)

func newExplore(ui *termui.UI) *cobra.Command {
	o := explore.Options{}
	cmd := &cobra.Command{
		Use:   "explore",
		Short: "Search for bugs with random fault scenarios",
		Long: `Check the invariants in short random scenarios of 10 to 60 nodes, with loss, crashes, partitions
and other faults, and with batches. On failure, print the command for the smallest failing
scenario, and exit with 1.

The seed determines a sequence of scenarios. With --budget, they run until the time is over, or
until --runs is reached if that is given too. The last one is completed, and shrunk if it fails.`,
		Example: `  tapestry sim explore --runs 200 --seed 7
  tapestry sim explore --budget 5m --seed $RANDOM`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.Runs < 1 {
				return config.Usagef("--runs %d: want at least 1", o.Runs)
			}
			if cmd.Flags().Changed("budget") && o.Budget <= 0 {
				return config.Usagef("--budget %v: want a positive duration, such as 5m", o.Budget)
			}
			if o.Budget > 0 && !cmd.Flags().Changed("runs") {
				o.Runs = math.MaxInt
			}
			return runExplore(ui, o)
		},
	}
	cmd.Flags().IntVar(&o.Runs, "runs", 50, "number of scenarios")
	cmd.Flags().Uint64Var(&o.Seed, "seed", 1, "random seed")
	cmd.Flags().DurationVar(&o.Budget, "budget", 0, "real time during which to start scenarios, instead of a fixed number")
	return cmd
}

func runExplore(ui *termui.UI, o explore.Options) error {
	bar := ui.NewBar()
	began := time.Now()
	o.Progress = func(p explore.Progress) {
		stage := "exploring"
		if p.Shrinking {
			stage = "shrinking"
		}
		if o.Budget > 0 {
			elapsed := min(time.Since(began), o.Budget)
			bar.Advance(stage, int(elapsed.Seconds()), int(math.Ceil(o.Budget.Seconds())))
			return
		}
		bar.Advance(stage, p.Done, p.Runs)
	}
	r, err := explore.Run(o)
	bar.Clear()
	if err != nil {
		return err
	}
	if r.Runs == 0 {
		return fmt.Errorf("--budget %v was over before the first scenario: give a longer one", o.Budget)
	}
	table := func(w io.Writer) {
		if o.Budget > 0 {
			termui.Rowf(w, "covered", "tapestry sim explore --seed %d --runs %d", r.Seed, r.Runs)
		}
		exploreTable(w, r)
	}
	if err := ui.Print(r, table); err != nil {
		return err
	}
	if len(r.Failures) > 0 {
		return fmt.Errorf("%s of %d failed", termui.Count(len(r.Failures), "scenario"), r.Runs)
	}
	return nil
}

func exploreTable(w io.Writer, r explore.Result) {
	termui.Rowf(w, "scenarios", "%d, seed %d", r.Runs, r.Seed)
	termui.Row(w, "events", r.Events)
	for _, name := range slices.Sorted(maps.Keys(r.Faults)) {
		termui.Row(w, "with "+name, r.Faults[name])
	}
	termui.Row(w, "failed", len(r.Failures))
	for _, f := range r.Failures {
		fmt.Fprintf(w, "\nscenario %d violates %s; the smallest failing scenario of %d tried:\n  %s\n%s\n",
			f.Run, f.Oracle, f.Tries, f.Command, strings.Join(f.Violations, "\n"))
	}
}
