package simcmd

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/cmdline"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/sim/explore"
)

func newExplore(ui *termui.UI) *cobra.Command {
	o := explore.Options{}
	cmd := &cobra.Command{
		Use:   "explore",
		Short: "Search for bugs with random fault scenarios",
		Long: `Check the invariants in short random scenarios of 10 to 60 nodes, with loss, crashes, partitions
and other faults. On failure, print the command for the smallest failing scenario, and exit with
1.`,
		Example: `  tapestry sim explore --runs 200 --seed 7`,
		Args:    cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			if o.Runs < 1 {
				return cmdline.Usage(fmt.Errorf("--runs %d: want at least 1", o.Runs))
			}
			return runExplore(ui, o)
		},
	}
	cmd.Flags().IntVar(&o.Runs, "runs", 50, "number of scenarios")
	cmd.Flags().Uint64Var(&o.Seed, "seed", 1, "random seed")
	return cmd
}

func runExplore(ui *termui.UI, o explore.Options) error {
	bar := ui.NewBar()
	o.Progress = func(p explore.Progress) {
		stage := "exploring"
		if p.Shrinking {
			stage = "shrinking"
		}
		bar.Advance(stage, p.Done, p.Runs)
	}
	r, err := explore.Run(o)
	bar.Clear()
	if err != nil {
		return err
	}
	if err := ui.Print(r, func(w io.Writer) { exploreTable(w, r) }); err != nil {
		return err
	}
	if len(r.Failures) > 0 {
		return fmt.Errorf("%s of %d failed", termui.Count(len(r.Failures), "scenario"), r.Runs)
	}
	return nil
}

func exploreTable(w io.Writer, r explore.Result) {
	termui.Row(w, "scenarios", fmt.Sprintf("%d, seed %d", r.Runs, r.Seed))
	termui.Row(w, "events", r.Events)
	for _, name := range slices.Sorted(maps.Keys(r.Faults)) {
		termui.Row(w, "with "+name, r.Faults[name])
	}
	termui.Row(w, "failed", len(r.Failures))
	for _, f := range r.Failures {
		fmt.Fprintf(w, "\nscenario %d breaks %s; the smallest of %d tried that still does:\n  %s\n%s\n",
			f.Run, f.Oracle, f.Tries, f.Command, strings.Join(f.Violations, "\n"))
	}
}
