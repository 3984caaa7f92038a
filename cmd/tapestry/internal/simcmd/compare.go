package simcmd

import (
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/cmdline"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/sim"
	"github.com/tapestry-dolr/tapestry/internal/sim/plot"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
)

func newCompare(ui *termui.UI) *cobra.Command {
	s := &simulation{cfg: sim.Default()}
	var protocols []string
	cmd := &cobra.Command{
		Use:   "compare",
		Short: "Compare tapestry with other protocols in one scenario",
		Long: `Run one scenario with tapestry and with models of Kademlia, Chord, a central index (Napster) and
flooding (Gnutella). Models start converged, and ignore --check and --trace. --json prints an
array of reports, and --out plots them together.`,
		Example: `  tapestry sim compare --nodes 500
  tapestry sim compare --protocols tapestry,chord --session-median 84s`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return runCompare(ui, cmd, s, protocols) },
	}
	f := cmd.Flags()
	s.flags(f)
	f.StringSliceVar(&protocols, "protocols", []string{tapestryProtocol, "kademlia", "chord", "central", "flood"}, "comma-separated protocols to run")
	// A scenario file may set a protocol, so the flag must exist, but --protocols overrides it.
	f.Lookup("protocol").Hidden = true
	return cmd
}

func runCompare(ui *termui.UI, cmd *cobra.Command, s *simulation, protocols []string) error {
	all, err := s.plan(cmd.Flags(), protocols)
	if err == nil {
		err = s.createOutDir()
	}
	if err != nil {
		return cmdline.Usage(err)
	}
	bar := ui.NewBar()
	defer bar.Clear()
	var reports []report.Report
	for _, one := range all {
		r, err := runWithProgress(one, bar)
		if err != nil {
			return err
		}
		reports = append(reports, r)
	}
	bar.Clear()
	plotErr := writePlots(s.out, reports)
	if err := ui.Print(reports, func(w io.Writer) { reportTable(ui, w, compareColumns, 1, reports) }); err != nil {
		return errors.Join(plotErr, err)
	}
	if !ui.JSON {
		fmt.Fprint(ui.Out, compareLegend)
	}
	return errors.Join(plotErr, printFirstViolations(ui, reports))
}

// printFirstViolations calls printViolations for each report and stops at the first that has any.
// Only tapestry runs have oracles; the models have none.
func printFirstViolations(ui *termui.UI, reports []report.Report) error {
	for _, r := range reports {
		if err := printViolations(ui, r); err != nil {
			return err
		}
	}
	return nil
}

// plan returns one simulation per protocol. It rejects invalid settings before any run starts.
func (s *simulation) plan(f *pflag.FlagSet, protocols []string) (all []*simulation, err error) {
	if f.Changed("protocol") {
		return nil, errors.New("--protocol: use --protocols instead")
	}
	if len(protocols) == 0 {
		return nil, errors.New("--protocols: want at least one")
	}
	for _, name := range protocols {
		err := checkProtocol("protocols", name)
		if err == nil {
			err = f.Set("protocol", name)
		}
		if err == nil {
			err = s.prepare(f)
		}
		if err != nil {
			return nil, err
		}
		one := *s
		if name != tapestryProtocol {
			one.trace, one.cfg.Check = "", false
		}
		all = append(all, &one)
	}
	return all, nil
}

// runWithProgress runs one simulation of a comparison and shows its progress on bar.
func runWithProgress(s *simulation, bar *termui.Bar) (report.Report, error) {
	if s.progress == "auto" {
		s.cfg.Progress = func(p sim.Progress) {
			bar.Advance(s.cfg.Protocol+" "+p.Stage, int(p.Done.Seconds()), int(p.Total.Seconds()))
		}
	}
	r, err := s.run()
	var file *sim.FileError
	if errors.As(err, &file) {
		return r, cmdline.Usage(err)
	}
	return r, err
}

func writePlots(dir string, reports []report.Report) error {
	if dir == "" {
		return nil
	}
	var all []*report.Report
	for i := range reports {
		all = append(all, &reports[i])
	}
	return plot.Write(dir, all...)
}

// notMeasured is the table cell for a value that was not measured.
const notMeasured = "-"

var compareColumns = []column{
	{"PROTOCOL", func(r *report.Report) string { return protocolName(r.Protocol) }},
	{"TRUE/DONE %", func(r *report.Report) string {
		return ifAny(r.Lookups.Total, "%.2f/%.2f", inPercent(r.Lookups.TrueRatio, 2), inPercent(r.Lookups.CompletedRatio, 2))
	}},
	{"HOPS", func(r *report.Report) string { return ifAny(r.Lookups.Total, "%.2f", r.Lookups.HopsMean) }},
	{"LOOKUP ms", func(r *report.Report) string {
		return ifAny(r.Lookups.Total, "%.0f/%.0f", r.Lookups.LatencyMs.P50, r.Lookups.LatencyMs.P99)
	}},
	{"FOUND %", func(r *report.Report) string {
		return ifAny(r.Locates.Total, "%.2f", inPercent(r.Locates.FoundRatio, 2))
	}},
	{"ANSWER ms", func(r *report.Report) string {
		return ifAny(r.Locates.Total, "%.0f/%.0f", r.Locates.FirstAnswerMs.P50, r.Locates.FirstAnswerMs.P99)
	}},
	{"REPLY/RTT", func(r *report.Report) string {
		return ifAny(r.Locates.Total, "%.2f/%.2f", r.Locates.RoundtripOverRTT.P50, r.Locates.RoundtripOverRTT.P90)
	}},
	{"TRIP ms", func(r *report.Report) string {
		return ifAny(r.Locates.Total, "%.0f/%.0f", r.Locates.RoundtripMs.P50, r.Locates.RoundtripMs.P90)
	}},
	{"NEAREST %", func(r *report.Report) string {
		return ifAny(r.Locates.Total, "%.2f", inPercent(r.Locates.NearestRatio, 2))
	}},
	{"RPCS", func(r *report.Report) string { return fmt.Sprintf("%.1f", r.Publish.RequestsPerObject) }},
	{"PUBLISH", func(r *report.Report) string { return fmt.Sprintf("%.1f", r.Publish.MessagesPerObject) }},
	{"BYTES", func(r *report.Report) string { return fmt.Sprintf("%.0f", r.Publish.BytesPerObject) }},
	{"NODE B/s", func(r *report.Report) string { return fmt.Sprintf("%.0f", r.Traffic.BytesPerNodeS) }},
	{"DIALS", func(r *report.Report) string { return fmt.Sprint(r.Traffic.Dials) }},
	{"LINKS", func(r *report.Report) string { return fmt.Sprintf("%.1f", r.State.LinksMean) }},
}

const compareLegend = `
TRUE of the lookups that are DONE; LOOKUP and ANSWER: median/p99; TRIP and
REPLY/RTT: p50/p90 of an at-most-once message and its reply, itself and over the
round trip to the nearest replica; RPCS, PUBLISH, BYTES: requests, messages and
bytes per copy. Of tapestry these are its publish messages without packet
headers and acknowledgements, of a (model) all that it sent more than when idle.
DIALS: connections opened, for whatever.
`

// inPercent converts a ratio to a percentage for printing with the given number of decimals. A
// ratio below 1 is never rounded up to 100.
func inPercent(share float64, decimals int) float64 {
	if share == 1 {
		return 100
	}
	return min(100*share, 100-math.Pow10(-decimals))
}

// ifAny formats figures, or returns notMeasured if total, the sample count, is 0.
func ifAny(total int, format string, figures ...any) string {
	if total == 0 {
		return notMeasured
	}
	return fmt.Sprintf(format, figures...)
}
