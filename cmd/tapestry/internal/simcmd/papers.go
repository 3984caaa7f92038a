package simcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/sim/papers"
	"github.com/tapestry-dolr/tapestry/internal/sim/plot"
)

func newPapers(ui *termui.UI) *cobra.Command {
	s := &simulation{}
	cmd := &cobra.Command{
		Use:   "papers",
		Short: "Repeat the experiments of the Tapestry and Bamboo papers",
		Long: `Test the papers' claims on a generated network, which takes a few minutes. Each row has a claim,
the result, whether the claim holds, and the "tapestry sim" commands behind it. A claim that does
not hold is no error.`,
		Example: `  tapestry sim papers --out plots`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return runPapers(cmd.Context(), ui, s, papers.Experiments())
		},
	}
	cmd.Flags().StringVar(&s.out, "out", "", "write a page with the verdicts and their plots, and each experiment's reports, to `DIR`")
	return cmd
}

func runPapers(ctx context.Context, ui *termui.UI, s *simulation, experiments []papers.Experiment) error {
	if err := s.createOutDir(); err != nil {
		return config.Usage(err)
	}
	var all []*simulation
	for _, e := range experiments {
		for i := range e.Variants {
			one, f := newSimulation()
			if err := f.Parse(strings.Fields(e.Args(i))); err != nil {
				return err
			}
			one.cfg.Command = "tapestry sim " + e.Args(i)
			one.cfg.Label = cmp.Or(strings.TrimPrefix(e.Variants[i], "--"), "default")
			all = append(all, one)
		}
	}
	slices.MaxFunc(all, func(a, b *simulation) int { return a.cfg.Nodes - b.cfg.Nodes }).tuneGC()
	reports, err := runParallel(ctx, ui, all, min(runtime.GOMAXPROCS(0), 4)) // More would take gigabytes.
	if err != nil {
		return err
	}
	for _, e := range experiments {
		runs := reports[:len(e.Variants)]
		reports = reports[len(runs):]
		e.Judge(runs)
		if s.out != "" {
			err = errors.Join(err, writePlots(filepath.Join(s.out, e.Name), runs))
		}
	}
	if s.out != "" {
		err = errors.Join(err, plot.WriteVerdicts(s.out, experiments))
	}
	return errors.Join(err, ui.Print(experiments, func(w io.Writer) { claimRows(w, experiments) }))
}

func claimRows(w io.Writer, experiments []papers.Experiment) {
	verdicts := map[bool]string{true: "holds", false: "DOES NOT HOLD"}
	for _, e := range experiments {
		for _, c := range e.Claims {
			fmt.Fprintf(w, "%s (%s)\n  test: %s\n", c.Text, c.Source, c.Criterion)
			fmt.Fprintf(w, "  %s: %s\n  $ %s\n\n", verdicts[c.Holds], c.Result, strings.Join(c.Commands, "\n  $ "))
		}
	}
	fmt.Fprintln(w, papers.Caveats)
}
