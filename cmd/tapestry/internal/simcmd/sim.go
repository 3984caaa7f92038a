package simcmd

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/sim"
	"github.com/tapestry-dolr/tapestry/internal/sim/model/tournament"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
)

// simulation holds the settings of one simulator run.
type simulation struct {
	cfg             sim.Config
	scenario, out   string
	trace, progress string
	compared        bool // the run is one of several with different protocols
}

// newSimulation returns the default simulation, and the flags that change it.
func newSimulation() (*simulation, *pflag.FlagSet) {
	s, f := &simulation{cfg: sim.Default()}, pflag.NewFlagSet("sim", pflag.ContinueOnError)
	s.flags(f)
	return s, f
}

// nonScenarioFlags are the flags that do not describe the scenario, such as output paths. They are
// not allowed in scenario files and are omitted from a report's command line.
var nonScenarioFlags = map[string]bool{"scenario": true, "out": true, "trace": true, "progress": true, "json": true, "protocols": true,
	"transports": true, "sessions": true, "parallel": true, "cpuprofile": true, "memprofile": true}

// New returns the sim command with its subcommands. They print through ui, and mark errors in their
// arguments with config.Usage.
func New(ui *termui.UI) *cobra.Command {
	s := &simulation{cfg: sim.Default()}
	cmd := &cobra.Command{
		Use:   "sim",
		Short: "Simulate an overlay of thousands of nodes",
		Long: `Run the real protocol on a simulated network. Nodes look up random keys and objects, and a
report compares the results with the ground truth.

The same flags give the same result. Times are virtual, and count from the end of convergence
and --warmup.`,
		Example: `  tapestry sim --nodes 1000 --check
  tapestry sim --nodes 200 --session-median 84s --json
  tapestry sim --kill 0.3@20s --duration 1m --out report
  tapestry sim --nodes 200 --without proximity
  tapestry sim --protocol chord --nodes 1000`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return simulate(ui, cmd, s)
		},
	}
	s.flags(cmd.Flags())
	cmd.AddCommand(newCompare(ui), newChurn(ui), newDraw(ui), newExplore(ui), newPapers(ui))
	return cmd
}

func (s *simulation) flags(f *pflag.FlagSet) {
	c := &s.cfg
	f.StringVar(&c.Protocol, "protocol", c.Protocol, "protocol to run: tapestry, or a model of kademlia, chord, central or flood")
	f.IntVar(&c.Nodes, "nodes", c.Nodes, "initial number of nodes")
	f.Uint64Var(&c.Seed, "seed", c.Seed, "random seed")
	f.DurationVar(&c.Duration, "duration", c.Duration, "length of the measurement")
	f.DurationVar(&c.Warmup, "warmup", c.Warmup, "time before the measurement, with the same load and churn")
	f.StringVar(&c.RTTMatrix, "rtt-matrix", "", "CSV `FILE` of measured round-trip times, optionally gzipped")
	f.StringVar(&c.Coords, "coords", "", "`FILE` of network coordinates")
	f.StringVar(&c.Topology, "topology", c.Topology, "topology to generate if no file is given")
	f.StringVar(&c.Transport, "transport", c.Transport, "stream (retransmits lost packets) or datagram (does not)")
	f.Float64Var(&c.Loss, "loss", c.Loss, "fraction of packets lost")
	f.Float64Var(&c.Jitter, "jitter", 0, "maximum extra delay of a packet, as a fraction of its latency")
	f.Var(&c.Noise, "noise", "delays that come and go: all, or some of start, spikes, queues (at nodes); bursts, routes (on paths)")
	f.Float64Var(&c.Reorder, "reorder", 0, "fraction of datagrams that take up to twice as long")
	f.Float64Var(&c.Duplicate, "duplicate", 0, "fraction of datagrams that are duplicated")
	f.Float64Var(&c.Bandwidth, "bandwidth", c.Bandwidth, "uplink bandwidth per node in bit/s; 0 means unlimited")
	f.Float64Var(&c.Nontransitive, "nontransitive", 0, "fraction of node pairs that cannot reach each other")
	f.Var(&c.Stall, "stall", "fraction of nodes that stall repeatedly, and for how long; 1:50ms-500ms resembles a CPU-starved host")
	f.DurationVar(&c.Busy, "busy", 0, "mean processing time per message and timer, during which other events queue")
	f.Float64Var(&c.Deny, "deny", 0, "fraction of nodes that respond to every lookup that the object does not exist")
	f.Float64Var(&c.DropObjects, "drop-objects", 0, "fraction of nodes that drop all publishes and lookups")
	f.Var(&c.Hostile, "hostile", "fraction of colluding malicious nodes, and their attacks: all, or some of drop, root, names, near, dead, catch, partial")
	f.DurationVar(&c.SessionMedian, "session-median", 0, "median session length (exponentially distributed); 0 disables churn")
	f.StringVar(&c.ChurnTrace, "churn-trace", "", "`FILE` of measured sessions, of which the first --nodes nodes are used")
	f.Float64Var(&c.ChurnSpeedup, "churn-speedup", c.ChurnSpeedup, "factor by which to speed up --churn-trace")
	f.Var(&c.OneWay, "one-way", "make a fraction of the node pairs lose all packets in one direction for a period; repeatable")
	f.DurationVar(&c.JoinEvery, "join-every", c.JoinEvery, "interval between joins of new nodes")
	f.DurationVar(&c.LeaveEvery, "leave-every", c.LeaveEvery, "interval between graceful leaves, until one node remains")
	f.Var(&c.Kill, "kill", "crash a fraction of the nodes simultaneously; repeatable")
	f.Var(&c.Leave, "leave", "make a fraction of the nodes leave gracefully; repeatable")
	f.Var(&c.Join, "join", "add nodes simultaneously, as a fraction of --nodes; repeatable")
	f.Var(&c.Partition, "partition", "partition off a fraction of the nodes for a period; repeatable")
	f.DurationVar(&c.LookupEvery, "lookup-every", c.LookupEvery, "interval at which ten nodes look up a random key; 0 disables lookups")
	f.Var(&c.Surge, "surge", "multiply the lookup rate for a period; repeatable")
	f.DurationVar(&c.LocateEvery, "locate-every", c.LocateEvery, "interval between object lookups; 0 disables them")
	f.DurationVar(&c.PublishEvery, "publish-every", c.PublishEvery, "interval at which a new object is published, and withdrawn 5 s later; 0 disables this")
	f.DurationVar(&c.ShuffleEvery, "shuffle-every", c.ShuffleEvery, "interval at which a node starts or stops serving an object; 0 disables this")
	f.IntVar(&c.Objects, "objects", c.Objects, "number of objects published at the start")
	f.IntVar(&c.Replicas, "replicas", c.Replicas, "number of servers per object")
	f.IntVar(&c.Batch, "batch", c.Batch, "objects per batch in the initial publish; 0 publishes them individually")
	f.IntVar(&c.Servers, "servers", c.Servers, "number of nodes that publish batches")
	f.IntVar(&c.MaxPointers, "max-pointers-per-server", c.MaxPointers, "maximum number of one server's pointers at a node; 0 means 100000")
	f.IntVar(&c.Roots, "roots", c.Roots, "number of roots (responsible nodes) per object")
	f.IntVar(&c.MaxLinks, "max-links", c.MaxLinks, "maximum number of links per node")
	f.Var(&c.Without, "without", "mechanisms to disable: proximity (neighbor selection); awareness, confirmations, helpers, stalls, telling (failure detector); copies, near, doors (pointers); walks, surveys, straight, drawn (defenses)")
	f.StringVar(&c.Recovery, "recovery", c.Recovery, "periodic (exchange tables at fixed intervals) or reactive (after every change, for comparison)")
	f.StringVar(&c.Warm, "warm", c.Warm, "start with a converged overlay; --warm=never joins nodes one by one, and --warm=auto does so up to 2000 nodes")
	f.Lookup("warm").NoOptDefVal = "always"
	f.BoolVar(&c.Check, "check", false, "check all invariants every 5s; violations exit with 1")
	f.BoolVar(&c.Reconcile, "reconcile", false, "measure how long pointers are misplaced after the first --kill, --leave or --join")
	f.BoolVar(&c.Fast, "fast", c.Fast, "skip message encoding")
	f.StringVar(&s.scenario, "scenario", "", "YAML `FILE` that sets any of these flags; the command line takes precedence")
	f.StringVar(&s.out, "out", "", "write the report, an HTML page and plots to `DIR`")
	f.StringVar(&s.trace, "trace", "", "write one line per message to `FILE`")
	f.StringVar(&c.CPUProfile, "cpuprofile", "", "write a CPU profile of the measurement to `FILE`")
	f.StringVar(&c.MemProfile, "memprofile", "", "write a heap profile at the end of the measurement to `FILE`")
	f.StringVar(&s.progress, "progress", "auto", "auto (show a progress bar on a terminal) or never")
}

func simulate(ui *termui.UI, cmd *cobra.Command, s *simulation) error {
	err := s.prepare(cmd.Flags())
	if err == nil {
		err = s.createOutDir()
	}
	if err != nil {
		return config.Usage(err)
	}
	if s.progress == "auto" {
		bar := ui.NewBar()
		defer bar.Clear()
		s.cfg.Progress = func(p sim.Progress) {
			bar.Note = fmt.Sprintf(" %d nodes %.2f%%", p.Live, 100*p.Success)
			bar.Advance(p.Stage, int(p.Done.Seconds()), int(p.Total.Seconds()))
		}
	}
	s.tuneGC()
	r, err := s.run()
	if err != nil {
		return markFileError(err)
	}
	plotErr := writePlots(s.out, []report.Report{r}) // print the result even if plotting fails
	printErr := ui.Print(r, func(w io.Writer) { simTable(w, r) })
	return errors.Join(plotErr, printErr, printViolations(ui, r))
}

// tuneGC adapts the garbage collector to the scenario's size, unless GOGC is set.
func (s *simulation) tuneGC() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(s.cfg.GCPercent())
	}
}

// markFileError marks err as a usage error if an input file has caused it.
func markFileError(err error) error {
	if errors.As(err, new(*sim.FileError)) {
		return config.Usage(err)
	}
	return err
}

// createOutDir creates the report directory. It is called before the run, so that a bad path does
// not waste a long simulation.
func (s *simulation) createOutDir() error {
	if s.out == "" {
		return nil
	}
	if err := os.MkdirAll(s.out, 0o755); err != nil {
		return fmt.Errorf("--out: %w", err)
	}
	return nil
}

// prepare loads the scenario file and validates all settings.
func (s *simulation) prepare(f *pflag.FlagSet) error {
	if err := s.loadScenario(f); err != nil {
		return err
	}
	return s.finalize(f)
}

// loadScenario sets flags from the scenario file, if there is one.
func (s *simulation) loadScenario(f *pflag.FlagSet) error {
	if s.scenario == "" {
		return nil
	}
	return readScenario(s.scenario, f)
}

// finalize validates the flags and records the command line that reproduces the run.
func (s *simulation) finalize(f *pflag.FlagSet) error {
	if s.progress != "auto" && s.progress != "never" {
		return fmt.Errorf("--progress %q: want auto or never", s.progress)
	}
	words := []string{"tapestry", "sim"}
	var refused []string
	f.Visit(func(flag *pflag.Flag) {
		switch {
		case !s.supports(flag):
			if !s.compared || !slices.Contains(tournament.OverlayFlags, flag.Name) {
				refused = append(refused, "--"+flag.Name)
			}
		case !nonScenarioFlags[flag.Name] && flag.Value.String() != "":
			for v := range strings.SplitSeq(flag.Value.String(), ",") {
				words = append(words, "--"+flag.Name+"="+v)
			}
		}
	})
	s.cfg.Command = strings.Join(words, " ")
	err := validateScenario(s.cfg)
	if err == nil && len(refused) > 0 {
		return fmt.Errorf(`%s: not supported by the model of %s; "tapestry sim compare --help" lists what is`, strings.Join(refused, ", "), s.cfg.Protocol)
	}
	return err
}

func (s *simulation) run() (r report.Report, err error) {
	if s.trace == "" || s.cfg.Protocol != tapestryProtocol {
		return runScenario(s.cfg)
	}
	f, err := os.Create(s.trace)
	if err != nil {
		return r, err
	}
	w := bufio.NewWriter(f)
	s.cfg.Trace = w
	r, err = runScenario(s.cfg)
	return r, errors.Join(err, w.Flush(), f.Close())
}

// printViolations prints the invariant violations that the oracles found, and returns an error if
// there are any.
func printViolations(ui *termui.UI, r report.Report) error {
	total := 0
	for _, n := range r.Oracles {
		total += n
	}
	if total == 0 {
		return nil
	}
	for _, text := range r.Violations {
		fmt.Fprintln(ui.Err, text)
	}
	return fmt.Errorf("found %s", termui.Count(total, "invariant violation"))
}
