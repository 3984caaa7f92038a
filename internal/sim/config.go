package sim

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"github.com/tapestry-dolr/tapestry/internal/sim/topology"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Config describes a scenario. All times are virtual, and count from the start of the measurement
// phase, which follows the overlay's construction and the warm-up.
type Config struct {
	Protocol string // selects the simulator: "tapestry" is Run, and the models have tournament.Run
	Nodes    int
	Seed     uint64
	Duration time.Duration
	// Warmup is how long requests, churn and stalls run before the measurement phase. The report
	// excludes this time, but the oracles are already active. With the default of 0, the load starts
	// with the measurement phase.
	Warmup time.Duration

	RTTMatrix string // file; see topology.LoadMatrix
	Coords    string // file; see topology.LoadCoords
	Topology  string // "transit-stub"; used if neither file is given
	// Delays, if set, replaces the files and Topology.
	Delays topology.Delays

	Transport     string // "stream" or "datagram"
	Loss          float64
	Jitter        float64
	Noise         topology.Noise
	Reorder       float64
	Duplicate     float64
	Bandwidth     float64 // bit/s of each uplink; 0: unlimited
	Nontransitive float64
	Stall         Stall
	Busy          time.Duration // mean time that a node takes to process one event
	// Deny and DropObjects are the fractions of nodes that deny or drop object requests (see
	// behavior).
	Deny, DropObjects float64
	Hostile           Hostile

	SessionMedian time.Duration // median session length; 0: no churn
	ChurnTrace    string        // file; see topology.LoadChurn
	ChurnSpeedup  float64
	Kill, Join    Moments
	Leave         Moments
	Partition     Spans
	OneWay        Spans         // a fraction of the node pairs loses all packets in one direction
	JoinEvery     time.Duration // time between single joins; 0: none
	LeaveEvery    time.Duration // time between single leaves, until one node is left; 0: none

	LookupEvery  time.Duration // time between keys, each looked up by ten nodes; 0: no lookups
	Surge        Surges        // periods with an increased lookup rate
	LocateEvery  time.Duration
	PublishEvery time.Duration // time between objects that are published, and withdrawn 5 s later
	ShuffleEvery time.Duration // time between changes of an object's servers; 0: none
	Objects      int
	Replicas     int
	Batch        int // batch size for publishing the initial objects; 0: no batches
	Servers      int // nodes that publish batches
	Echoes       Echoes

	Roots    int // roots per object
	MaxLinks int // link limit per node
	Without  Without
	// MaxPointers is the number of one server's pointers that a node stores. 0 selects the default.
	MaxPointers int

	// Recovery is "periodic" or "reactive". With "reactive", nodes gossip their tables whenever they
	// change, to show the cost of doing so (see membership.Reactive).
	Recovery string

	Warm  string // start with full tables: "auto" (above 2 000 nodes), "always" or "never"
	Check bool   // the oracles check the nodes every 5 s
	Fast  bool   // messages are not encoded
	// Reconcile tracks the repair of every pointer, starting at the earliest Kill, Leave or Join (see
	// follower).
	Reconcile bool

	// Command is the command line that repeats the run. It is shown in the report and with violations.
	Command string
	Label   string // the name of the run in plots; may be empty
	// CPUProfile and MemProfile, if set, are files that receive pprof profiles of the measurement
	// phase.
	CPUProfile, MemProfile string
	// Trace gets a line for every message. It may be nil.
	Trace io.Writer
	// Progress is called every five virtual seconds. It may be nil.
	Progress func(Progress)
}

// Progress reports the state of a running simulation.
type Progress struct {
	Stage       string        // "growing", "publishing", "warming up" or "running"
	Done, Total time.Duration // virtual time within the current stage
	Live        int
	Success     float64 // fraction of the lookups so far that reached the true root
}

// Default returns the scenario that `tapestry sim` runs without flags.
func Default() Config {
	return Config{
		Protocol: "tapestry", Nodes: 500, Seed: 1, Duration: time.Minute, Topology: "transit-stub",
		Transport: "stream", ChurnSpeedup: 1, LookupEvery: 200 * time.Millisecond,
		LocateEvery: 100 * time.Millisecond, PublishEvery: time.Second,
		Objects: 100, Replicas: 4, Servers: 10, Roots: salts, MaxLinks: 160, Recovery: "periodic", Warm: "auto",
	}
}

// Blank returns a report that describes the scenario and has no results yet.
func (c *Config) Blank() report.Report {
	r := report.Report{
		Protocol: c.Protocol, Nodes: c.Nodes, Seed: c.Seed, Command: c.Command, Label: c.Label, Transport: c.Transport,
		SessionMedianS: c.SessionMedian.Seconds(), ChurnTrace: c.ChurnTrace, BandwidthBitS: c.Bandwidth,
		WarmupS: c.Warmup.Seconds(), VirtualS: c.Duration.Seconds(), Oracles: map[string]int{},
	}
	if c.Protocol == Default().Protocol { // Recovery does not apply to the models
		r.Recovery = c.Recovery
	}
	return r
}

// warmAbove is the node count above which an overlay starts with full tables by default. An overlay
// with malicious nodes does so at any size.
const warmAbove = 2000

func (c *Config) warm() bool {
	byDefault := c.Nodes > warmAbove || c.Hostile.Share > 0
	return c.Warm == "always" || (c.Warm == "auto" && byDefault)
}

// leafSide returns the size of one side of a leaf set. Like a real node, it shrinks the leaf set
// under a low link limit, to leave links for the neighbor map.
func (c *Config) leafSide() int { return min(8, max(2, c.MaxLinks/10)) }

// Validate checks the configuration. Its error names the flag with the invalid value.
func (c *Config) Validate() error {
	shares := []struct {
		flag  string
		value float64
	}{
		{"loss", c.Loss}, {"reorder", c.Reorder}, {"duplicate", c.Duplicate}, {"nontransitive", c.Nontransitive},
		{"deny", c.Deny}, {"drop-objects", c.DropObjects}, {"deny and --drop-objects", c.Deny + c.DropObjects},
	}
	for _, s := range shares {
		if !(s.value >= 0 && s.value < 1) {
			return fmt.Errorf("--%s %v: want a share from 0 to below 1", s.flag, s.value)
		}
	}
	durations := []struct {
		flag  string
		value time.Duration
	}{
		{"session-median", c.SessionMedian}, {"lookup-every", c.LookupEvery}, {"locate-every", c.LocateEvery},
		{"publish-every", c.PublishEvery}, {"shuffle-every", c.ShuffleEvery}, {"join-every", c.JoinEvery},
		{"leave-every", c.LeaveEvery}, {"warmup", c.Warmup}, {"busy", c.Busy},
	}
	for _, d := range durations {
		if d.value < 0 {
			return fmt.Errorf("--%s %v: must not be negative", d.flag, d.value)
		}
	}
	return cmp.Or(c.validateShape(), c.validateRuns(), c.validateMoments(), c.validateNames())
}

// validateMoments rejects events that would start after the end of the run. An event may end after
// it.
func (c *Config) validateMoments() error {
	return errors.Join(
		c.checkStarts("kill", c.Kill), c.checkStarts("leave", c.Leave), c.checkStarts("join", c.Join),
		c.checkStarts("partition", c.Partition), c.checkStarts("one-way", c.OneWay), c.checkStarts("surge", c.Surge),
	)
}

func (c *Config) checkStarts[E flagEvent](flag string, events []E) (err error) {
	for _, e := range events {
		if e.start() >= c.Duration {
			err = errors.Join(err, fmt.Errorf("--%s %s: the run is over by then; want a moment before its end, or a longer --duration than %v", flag, e.text(), c.Duration))
		}
	}
	return err
}

// flagEvent is one value of a flag that schedules events.
type flagEvent interface {
	start() time.Duration
	text() string // as on the command line
}

func joinEvents[E flagEvent](events []E) string {
	var all []string
	for _, e := range events {
		all = append(all, e.text())
	}
	return strings.Join(all, ",")
}

// maxPublished limits the total number of initial replicas. Each one takes a few kB for its
// pointers, and a few milliseconds to publish.
const maxPublished = 1_000_000

func (c *Config) validateShape() error {
	switch {
	case c.Nodes < 1 || c.Nodes > 1_000_000:
		return fmt.Errorf("--nodes %d: want 1 to 1000000", c.Nodes)
	case c.Duration <= 0:
		return fmt.Errorf("--duration %v: must be positive", c.Duration)
	case !(c.Jitter >= 0 && c.Jitter <= 100):
		return fmt.Errorf("--jitter %v: want 0 to 100 times the delay", c.Jitter)
	case !(c.Bandwidth >= 0) || (c.Bandwidth > 0 && c.Bandwidth < 1000):
		return fmt.Errorf("--bandwidth %v: want 0 or at least 1000 bit/s", c.Bandwidth)
	case c.MaxLinks < 8:
		return fmt.Errorf("--max-links %d: want at least 8", c.MaxLinks)
	case c.Objects < 0 || c.Replicas < 1:
		return fmt.Errorf("--objects %d --replicas %d: want no objects or more, with a replica each", c.Objects, c.Replicas)
	case c.Objects > maxPublished/c.Replicas:
		return fmt.Errorf("--objects %d --replicas %d: want at most %d replicas in all: more take days, and more memory than there is", c.Objects, c.Replicas, maxPublished)
	case c.Servers < 1:
		return fmt.Errorf("--servers %d: want one or more", c.Servers)
	case c.Batch < 0 || c.Batch == 1 || c.Batch > maxBatch:
		return fmt.Errorf("--batch %d: want 2 to %d objects, or 0", c.Batch, maxBatch)
	case c.Roots < 1 || c.Roots > idspace.Hex.Radix():
		return fmt.Errorf("--roots %d: want 1 to %d", c.Roots, idspace.Hex.Radix())
	case !(c.ChurnSpeedup > 0):
		return fmt.Errorf("--churn-speedup %v: must be positive", c.ChurnSpeedup)
	}
	return nil
}

func (c *Config) validateNames() error {
	_, moment := c.firstMoment()
	switch {
	case c.Reconcile && !moment:
		return errors.New("--reconcile: there is no membership change to follow; give --kill, --leave or --join")
	case c.Transport != "stream" && c.Transport != "datagram":
		return fmt.Errorf("--transport %q: want stream or datagram", c.Transport)
	case c.Topology != "transit-stub":
		return fmt.Errorf("--topology %q: want transit-stub, or give --rtt-matrix or --coords", c.Topology)
	case c.RTTMatrix != "" && c.Coords != "":
		return errors.New("--rtt-matrix and --coords: give one of them")
	case c.Hostile.Share > 0 && c.Deny+c.DropObjects > 0:
		return errors.New("--hostile and --deny or --drop-objects: give only one kind of hostile nodes")
	case c.SessionMedian > 0 && c.ChurnTrace != "":
		return errors.New("--session-median and --churn-trace: give one of them")
	case c.Recovery != "periodic" && c.Recovery != "reactive":
		return fmt.Errorf("--recovery %q: want periodic or reactive", c.Recovery)
	case c.Warm != "auto" && c.Warm != "always" && c.Warm != "never":
		return fmt.Errorf("--warm %q: want auto, always or never", c.Warm)
	}
	return nil
}

// Moment is a one-off event that affects a fraction of the nodes.
type Moment struct {
	Share float64
	At    time.Duration
}

func (m Moment) start() time.Duration { return m.At }
func (m Moment) text() string         { return fmt.Sprintf("%v@%v", m.Share, m.At) }

// Moments is a flag that can be given several times.
type Moments []Moment

// Set reads FRACTION@T.
func (m *Moments) Set(text string) error {
	share, at, ok := strings.Cut(text, "@")
	when, err := input.Duration(at)
	x, err2 := parseShare(share)
	if !ok || err != nil || err2 != nil || when < 0 {
		return fmt.Errorf("%q: want FRACTION@T, such as 0.3@20s", text)
	}
	*m = append(*m, Moment{x, when})
	return nil
}

// String returns the text that Set reads.
func (m *Moments) String() string { return joinEvents(*m) }

// Type names the flag's argument.
func (*Moments) Type() string { return "FRACTION@T" }

// Span is a fault that affects a fraction of the nodes during an interval.
type Span struct {
	Share    float64
	From, To time.Duration
}

func (s Span) start() time.Duration { return s.From }
func (s Span) text() string         { return fmt.Sprintf("%v@%v-%v", s.Share, s.From, s.To) }

// Spans is a flag that can be given several times.
type Spans []Span

// Set reads FRACTION@T1-T2.
func (s *Spans) Set(text string) error {
	share, from, to, ok := parseRange(text, "@")
	x, err := parseShare(share)
	if !ok || err != nil || from < 0 || to <= from {
		return fmt.Errorf("%q: want FRACTION@T1-T2, such as 0.5@20s-40s", text)
	}
	*s = append(*s, Span{x, from, to})
	return nil
}

// String returns the text that Set reads.
func (s *Spans) String() string { return joinEvents(*s) }

// Type names the flag's argument.
func (*Spans) Type() string { return "FRACTION@T1-T2" }

// Stall makes a fraction of the nodes alternate between running and being paused, as on an
// overloaded computer. Each phase has a random duration from Min to Max.
type Stall struct {
	Share    float64
	Min, Max time.Duration
}

// Set reads FRACTION:MIN-MAX.
func (s *Stall) Set(text string) error {
	share, low, high, ok := parseRange(text, ":")
	x, err := parseShare(share)
	if !ok || err != nil || low <= 0 || high < low {
		return fmt.Errorf("%q: want FRACTION:MIN-MAX, such as 0.05:1s-3s", text)
	}
	*s = Stall{x, low, high}
	return nil
}

// String returns the text that Set reads.
func (s *Stall) String() string {
	if s.Share == 0 {
		return ""
	}
	return fmt.Sprintf("%v:%v-%v", s.Share, s.Min, s.Max)
}

// Type names the flag's argument.
func (*Stall) Type() string { return "FRACTION:MIN-MAX" }

func parseShare(text string) (float64, error) {
	x, err := strconv.ParseFloat(text, 64)
	if err == nil && !(x >= 0 && x <= 1) {
		err = errors.New("want a share from 0 to 1")
	}
	return x, err
}

// parseRange parses a number, the separator, and two durations with a hyphen between them.
func parseRange(text, separator string) (number string, from, to time.Duration, ok bool) {
	number, rest, _ := strings.Cut(text, separator)
	a, b, ok := strings.Cut(rest, "-")
	from, err := input.Duration(a)
	to, err2 := input.Duration(b)
	return number, from, to, ok && err == nil && err2 == nil
}

// Draw returns the length of a stall, or of the pause before one.
func (s Stall) Draw(rng *rand.Rand) time.Duration {
	return s.Min + time.Duration(rng.Int64N(int64(s.Max-s.Min)+1))
}

// Sides draws the places that a partition cuts off.
func (s Span) Sides(rng *rand.Rand, places int) func(place int) bool {
	off := make([]bool, places)
	for _, place := range rng.Perm(places)[:int(s.Share*float64(places))] {
		off[place] = true
	}
	return func(place int) bool { return off[place] }
}

// SessionEnd draws the time until the first session of so many nodes ends.
func (c *Config) SessionEnd(rng *rand.Rand, nodes int) time.Duration {
	mean := float64(c.SessionMedian) / math.Ln2 / float64(nodes)
	return time.Duration(rng.ExpFloat64() * mean)
}
