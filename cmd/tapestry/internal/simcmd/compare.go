package simcmd

import (
	"errors"
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/sim"
	"github.com/tapestry-dolr/tapestry/internal/sim/model/tournament"
	"github.com/tapestry-dolr/tapestry/internal/sim/plot"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
)

func newCompare(ui *termui.UI) *cobra.Command {
	s := &simulation{cfg: sim.Default(), compared: true}
	var protocols []string
	cmd := &cobra.Command{
		Use:   "compare",
		Short: "Compare tapestry with other protocols in one scenario",
		Long: `Run one scenario with tapestry and with models of Kademlia, Chord, a central index (Napster) and
flooding (Gnutella). Models start converged. --json prints an array of reports, and --out plots
them together.

Models support --` + strings.Join(tournament.Flags, ", --") + `.

These apply only to tapestry: --` + strings.Join(tournament.OverlayFlags, ", --") + `. Other flags are refused.`,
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
		return config.Usage(err)
	}
	reports, err := runParallel(cmd.Context(), ui, all, 1)
	return errors.Join(err, showReports(ui, s.out, reports, compareTable))
}

// showReports plots and prints the completed runs, and then the violations of the first run that
// has any.
func showReports(ui *termui.UI, dir string, reports []report.Report, t table) error {
	if len(reports) == 0 {
		return nil
	}
	plotErr := writePlots(dir, reports)
	printErr := ui.Print(reports, func(w io.Writer) { t.write(ui, w, reports) })
	for _, r := range reports {
		if err := printViolations(ui, r); err != nil {
			return errors.Join(plotErr, printErr, err)
		}
	}
	return errors.Join(plotErr, printErr)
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
		all = append(all, &one)
	}
	return all, nil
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

// Columns that compare and churn share.
var (
	protocolColumn = column{"PROTOCOL", "", func(r *report.Report) string { return protocolName(r.Protocol) }}
	linksColumn    = column{"LINKS", "links per node, mean", func(r *report.Report) string { return fmt.Sprintf("%.1f", r.State.LinksMean) }}
)

var compareTable = table{keys: 1, columns: []column{
	protocolColumn,
	{"TRUE/DONE %", "completed key lookups that reached the true root / all that completed", func(r *report.Report) string {
		return ifAny(r.Lookups.Total, "%.2f/%.2f", inPercent(r.Lookups.TrueRatio, 2), inPercent(r.Lookups.CompletedRatio, 2))
	}},
	{"HOPS", "hops of a key lookup, mean", func(r *report.Report) string { return ifAny(r.Lookups.Total, "%.2f", r.Lookups.HopsMean) }},
	{"LOOKUP ms", "latency of a key lookup, p50/p99", func(r *report.Report) string {
		return ifAny(r.Lookups.Total, "%.0f/%.0f", r.Lookups.LatencyMs.P50, r.Lookups.LatencyMs.P99)
	}},
	{"FOUND %", "object lookups that found a server", func(r *report.Report) string {
		return ifAny(r.Locates.Total, "%.2f", inPercent(r.Locates.FoundRatio, 2))
	}},
	{"ANSWER ms", "latency of an object lookup, p50/p99", func(r *report.Report) string {
		return ifAny(r.Locates.Total, "%.0f/%.0f", r.Locates.FirstAnswerMs.P50, r.Locates.FirstAnswerMs.P99)
	}},
	{"REPLY/RTT", "TRIP divided by the RTT to the nearest replica, p50/p90", func(r *report.Report) string {
		return ifAny(r.Locates.Total, "%.2f/%.2f", r.Locates.RoundtripOverRTT.P50, r.Locates.RoundtripOverRTT.P90)
	}},
	{"TRIP ms", "latency of an at-most-once message to an object and its reply, p50/p90", func(r *report.Report) string {
		return ifAny(r.Locates.Total, "%.0f/%.0f", r.Locates.RoundtripMs.P50, r.Locates.RoundtripMs.P90)
	}},
	{"NEAREST %", "object lookups whose first result was the nearest replica", func(r *report.Report) string {
		return ifAny(r.Locates.Total, "%.2f", inPercent(r.Locates.NearestRatio, 2))
	}},
	{"RPCS", "requests to publish one replica", func(r *report.Report) string { return fmt.Sprintf("%.1f", r.Publish.RequestsPerObject) }},
	{"PUBLISH", "messages to publish one replica; for a model, all traffic above the idle rate", func(r *report.Report) string { return fmt.Sprintf("%.1f", r.Publish.MessagesPerObject) }},
	{"BYTES", "bytes of those messages; for tapestry, without packet headers and acknowledgements", func(r *report.Report) string { return fmt.Sprintf("%.0f", r.Publish.BytesPerObject) }},
	{"NODE B/s", "bytes sent per node and second", func(r *report.Report) string { return fmt.Sprintf("%.0f", r.Traffic.BytesPerNodeS) }},
	{"DIALS", "connections opened during the measurement", func(r *report.Report) string { return fmt.Sprint(r.Traffic.Dials) }},
	linksColumn,
}}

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
