package explore

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim"
)

// Scenario is a random scenario, in terms of the flags of tapestry sim.
type Scenario struct {
	Seed    uint64
	Nodes   int
	Seconds int
	Objects int
	Batch   int  // objects per batch; 0: they are published individually
	Grown   bool // the nodes join; otherwise they start with full tables
	Faults  []Fault
}

// Fault is a fault, and the flags that cause it.
type Fault struct {
	Name  string
	Flags []Flag
}

// Flag is one flag of tapestry sim.
type Flag struct{ Name, Value string }

// Command returns the command line that runs the scenario.
func (s Scenario) Command() string {
	warm := "always"
	if s.Grown {
		warm = "never"
	}
	var b strings.Builder
	fmt.Fprintf(&b, "tapestry sim --check --nodes=%d --duration=%ds --seed=%d --objects=%d --warm=%s",
		s.Nodes, s.Seconds, s.Seed, s.Objects, warm)
	if s.Batch > 0 {
		fmt.Fprintf(&b, " --batch=%d", s.Batch)
	}
	for _, f := range s.Faults {
		for _, x := range f.Flags {
			fmt.Fprintf(&b, " --%s=%s", x.Name, x.Value)
		}
	}
	return b.String()
}

// labels returns the keys of Result.Faults under which the scenario is counted.
func (s Scenario) labels() (labels []string) {
	for _, f := range s.Faults {
		labels = append(labels, f.Name)
	}
	switch {
	case s.Batch >= sim.MinRun:
		labels = append(labels, "large-batch")
	case s.Batch > 0:
		labels = append(labels, "small-batch")
	}
	return labels
}

// Config returns the configuration that the command line describes.
func (s Scenario) Config() (sim.Config, error) {
	c := sim.Default()
	c.Check, c.Nodes, c.Seed, c.Objects = true, s.Nodes, s.Seed, s.Objects
	c.Duration, c.Warm, c.Command = time.Duration(s.Seconds)*time.Second, "always", s.Command()
	c.Batch = s.Batch
	if s.Grown {
		c.Warm = "never"
	}
	for _, f := range s.Faults {
		for _, x := range f.Flags {
			if err := x.set(&c); err != nil {
				return c, fmt.Errorf("--%s=%s: %w", x.Name, x.Value, err)
			}
		}
	}
	return c, nil
}

func (x Flag) set(c *sim.Config) (err error) {
	shares := map[string]*float64{
		"loss": &c.Loss, "jitter": &c.Jitter, "reorder": &c.Reorder, "duplicate": &c.Duplicate,
	}
	several := map[string]interface{ Set(string) error }{
		"kill": &c.Kill, "join": &c.Join, "leave": &c.Leave, "partition": &c.Partition, "stall": &c.Stall,
	}
	switch {
	case shares[x.Name] != nil:
		*shares[x.Name], err = strconv.ParseFloat(x.Value, 64)
	case several[x.Name] != nil:
		err = several[x.Name].Set(x.Value)
	case x.Name == "transport":
		c.Transport = x.Value
	case x.Name == "busy":
		c.Busy, err = time.ParseDuration(x.Value)
	case x.Name == "session-median":
		c.SessionMedian, err = time.ParseDuration(x.Value)
	case x.Name == "shuffle-every":
		c.ShuffleEvery, err = time.ParseDuration(x.Value)
	default:
		err = fmt.Errorf("no fault sets this")
	}
	return err
}
