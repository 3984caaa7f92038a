package simcmd

import (
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/sim"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
)

// churnOptions holds the flags of sim churn: a base scenario and the dimensions to vary.
type churnOptions struct {
	simulation
	protocols, transports, sessions []string
	parallel                        int
}

// churnDefaults returns the default scenario of sim churn: a lookup-only workload with packet loss
// and limited uplinks.
func churnDefaults() sim.Config {
	c := sim.Default()
	c.Nodes, c.Warmup, c.Duration = 1000, 10*time.Minute, 30*time.Minute
	c.Loss, c.Bandwidth, c.ChurnSpeedup, c.Fast = 0.02, 10e6, 100, true
	c.Objects, c.LocateEvery, c.PublishEvery = 0, 0, 0
	c.LookupEvery = 0 // derived from the node count in newRun
	return c
}

func newChurn(ui *termui.UI) *cobra.Command {
	s := &churnOptions{cfg: churnDefaults(), compared: true}
	cmd := &cobra.Command{
		Use:   "churn",
		Short: "Compare protocols at several churn rates",
		Long: `Compare lookups, stretch and traffic for each combination of --transports, --sessions and
--protocols. Nodes leave by crashing. --churn-trace adds runs with measured sessions. --json
prints an array of reports, and --out plots them together.`,
		Example: `  tapestry sim churn --nodes 100 --warmup 1m --duration 2m --out churn
  tapestry sim churn --nodes 300 --sessions 0,84s --protocols tapestry,chord`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return runChurn(ui, cmd, s) },
	}
	s.flags(cmd.Flags())
	return cmd
}

// variedFlags maps the sim flags that sim churn sets for each run to the list flags that replace
// them.
var variedFlags = map[string]string{"protocol": "protocols", "transport": "transports", "session-median": "sessions"}

// singleRunFlags are the sim flags that only apply to a single run.
var singleRunFlags = []string{"trace", "cpuprofile", "memprofile"}

func (s *churnOptions) flags(f *pflag.FlagSet) {
	s.simulation.flags(f)
	f.StringSliceVar(&s.protocols, "protocols", []string{tapestryProtocol, "chord", "kademlia"}, "comma-separated protocols to run")
	f.StringSliceVar(&s.transports, "transports", []string{"datagram", "stream"}, "comma-separated transports to run them over")
	f.StringSliceVar(&s.sessions, "sessions", []string{"0", "60m", "10m", "84s"}, "comma-separated median session lengths; 0 means no churn")
	f.IntVar(&s.parallel, "parallel", runtime.GOMAXPROCS(0), "number of scenarios to run concurrently (default: one per CPU)")
	f.Lookup("parallel").DefValue = "0" // keeps the help independent of the host
	f.Lookup("lookup-every").Usage = "interval at which ten nodes look up a random key; 0 disables lookups (default: one lookup per node every 10 s)"
	for name := range variedFlags { // unordered: the flags are independent
		f.Lookup(name).Hidden = true
	}
	for _, name := range singleRunFlags {
		f.Lookup(name).Hidden = true
	}
}

func runChurn(ui *termui.UI, cmd *cobra.Command, s *churnOptions) error {
	all, err := s.plan(cmd.Flags())
	if err == nil {
		err = s.createOutDir()
	}
	if err != nil {
		return config.Usage(err)
	}
	reports, err := runParallel(cmd.Context(), ui, all, s.parallel)
	// Print the completed runs even if another one failed, because runs are expensive.
	return errors.Join(err, showReports(ui, s.out, reports, churnTable))
}

// plan returns one simulation per combination. It rejects invalid settings before any run starts.
func (s *churnOptions) plan(f *pflag.FlagSet) (all []*simulation, err error) {
	if err := s.validate(f); err != nil {
		return nil, err
	}
	if err := s.loadScenario(f); err != nil {
		return nil, err
	}
	if err := markDefaults(f); err != nil {
		return nil, err
	}
	paced := f.Changed("lookup-every")
	for _, combination := range s.combinations(s.cfg.ChurnTrace) {
		one, err := s.newRun(f, combination, paced)
		if err != nil {
			return nil, err
		}
		all = append(all, one)
	}
	if len(all) == 0 {
		return nil, errors.New("--sessions: want at least one, or --churn-trace")
	}
	return all, nil
}

// validate checks the settings that are specific to sim churn.
func (s *churnOptions) validate(f *pflag.FlagSet) error {
	for _, name := range slices.Sorted(maps.Keys(variedFlags)) {
		if f.Changed(name) {
			return fmt.Errorf("--%s: use --%s instead", name, variedFlags[name])
		}
	}
	for _, name := range singleRunFlags {
		if f.Changed(name) {
			return fmt.Errorf("--%s: applies only to a single run: use the tapestry sim command from that run's report", name)
		}
	}
	for _, name := range s.protocols {
		if err := checkProtocol("protocols", name); err != nil {
			return err
		}
	}
	for _, name := range s.transports {
		if name != "datagram" && name != "stream" {
			return fmt.Errorf("--transports %q: want datagram or stream", name)
		}
	}
	for _, text := range s.sessions {
		if d, err := time.ParseDuration(text); err != nil || d < 0 {
			return fmt.Errorf("--sessions %q: want a median such as 84s, or 0 for no churn", text)
		}
	}
	switch {
	case len(s.protocols) == 0:
		return errors.New("--protocols: want at least one")
	case len(s.transports) == 0:
		return errors.New("--transports: want at least one")
	case s.parallel < 1:
		return fmt.Errorf("--parallel %d: want 1 or more", s.parallel)
	}
	return nil
}

// markDefaults marks as set every flag whose default differs from that of tapestry sim, so that the
// command line in a report reproduces the run with tapestry sim.
func markDefaults(f *pflag.FlagSet) (err error) {
	_, plain := newSimulation()
	plain.VisitAll(func(there *pflag.Flag) {
		here := f.Lookup(there.Name)
		if value := here.Value.String(); !here.Changed && value != there.Value.String() && there.Name != "lookup-every" {
			err = errors.Join(err, f.Set(here.Name, value))
		}
	})
	return err
}

// combinations returns the flag values that distinguish the runs, in table order.
func (s *churnOptions) combinations(trace string) (all []map[string]string) {
	type churn struct{ median, trace string }
	var rows []churn
	for _, median := range s.sessions {
		rows = append(rows, churn{median: median})
	}
	if trace != "" {
		rows = append(rows, churn{"0", trace})
	}
	for _, transport := range s.transports {
		for _, row := range rows {
			for _, protocol := range s.protocols {
				all = append(all, map[string]string{
					"transport": transport, "session-median": row.median, "churn-trace": row.trace, "protocol": protocol,
				})
			}
		}
	}
	return all
}

// lookupInterval is how often each node looks up a key unless --lookup-every is given.
const lookupInterval = 10 * time.Second

// newRun returns the simulation for one combination. paced reports whether --lookup-every was
// given.
func (s *churnOptions) newRun(f *pflag.FlagSet, combination map[string]string, paced bool) (*simulation, error) {
	for name, value := range combination { // unordered: the flags are independent
		if err := f.Set(name, value); err != nil {
			return nil, err
		}
	}
	err := validateScenario(s.cfg)
	if err == nil && !paced {
		if err = s.cfg.PaceLookups(lookupInterval); err == nil {
			err = f.Set("lookup-every", s.cfg.LookupEvery.String())
		}
	}
	if err == nil {
		err = s.finalize(f)
	}
	one := s.simulation
	return &one, err
}

// keepAlivePerLink is the keepalive traffic of a transport, in bytes per second and link. go-libp2p
// probes an idle QUIC connection every 15 s and yamux every 30 s, which comes to about 500 B/s at
// 130 links.
const keepAlivePerLink = 500.0 / 130

var churnTable = table{keys: 3, columns: []column{
	{"TRANSPORT", "", func(r *report.Report) string { return r.Transport }},
	{"SESSIONS", "median session length, or the churn trace", (*report.Report).Sessions},
	protocolColumn,
	{"TRUE %", "completed lookups that reached the true root", func(r *report.Report) string {
		return ifAny(r.Lookups.Total, "%.3f", inPercent(r.Lookups.TrueRatio, 3))
	}},
	{"CONSISTENT %", "completed lookups that agreed with the majority of ten", func(r *report.Report) string {
		return ifAny(r.Lookups.Total, "%.3f", inPercent(r.Lookups.ConsistentRatio, 3))
	}},
	{"DONE %", "lookups that completed within 10 s", func(r *report.Report) string {
		return ifAny(r.Lookups.Total, "%.3f", inPercent(r.Lookups.PromptRatio, 3))
	}},
	{"STRETCH", "latency divided by the RTT to the root, p50", func(r *report.Report) string { return ifAny(r.Lookups.Total, "%.2f", r.Lookups.Stretch.P50) }},
	{"NODE B/s", "bytes sent per node and second, including lookups and packet headers", func(r *report.Report) string { return fmt.Sprintf("%.0f", r.Traffic.BytesPerNodeS) }},
	{"KEEP-ALIVE B/s", "additional bytes with which the transport would keep the links open", func(r *report.Report) string { return fmt.Sprintf("%.0f", keepAlivePerLink*r.State.LinksMean) }},
	linksColumn,
}}
