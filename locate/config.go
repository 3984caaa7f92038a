package locate

import (
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/setting"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Config says who asks, and how. Zero durations and counts mean the default.
type Config struct {
	Space   idspace.Space // required
	Self    idspace.ID    // required
	Network string        // required: records of other networks are not taken

	Roots int // salted roots of an object, as publish has it; default 4
	Acks  int // roots that a publish needs, as publish has it; default 3, at most Roots

	Gather  time.Duration // wait for nearer servers after the first answer; default 70 ms
	Measure int           // replicas whose round trip is measured; default 3
	Silence time.Duration // of a neighbor, after which it is probed again; default 6 s
	Probe   time.Duration // longest wait for a measurement; default 1 s
	Retry   time.Duration // wait for a root's answer before asking again; default 1.5 s
	Tries   int           // how often a root is asked before the search goes on without it; default 3
	GiveUp  time.Duration // deadline of a request that names none; default 10 s
	Asks    int           // most requests under way at once; default 1024

	Trusting bool // all members are trusted: a search that has found nothing does not go on as a walk
}

// Validate names the first field that makes no sense.
func (c Config) Validate() error {
	d := c.withDefaults()
	switch {
	case c.Space == idspace.Space{}:
		return fmt.Errorf("locate: Space is not set")
	case c.Self.IsZero():
		return fmt.Errorf("locate: Self is not set")
	case c.Network == "":
		return fmt.Errorf("locate: Network is not set")
	case d.Roots < 1 || d.Roots > wire.MaxRoots:
		return fmt.Errorf("locate: Roots is %d, want 1 to %d", d.Roots, wire.MaxRoots)
	case d.Acks < 1 || d.Acks > d.Roots:
		return fmt.Errorf("locate: Acks is %d, want 1 to Roots = %d", d.Acks, d.Roots)
	}
	return setting.Check("locate", d.settings())
}

func (c Config) withDefaults() Config {
	if c.Roots == 0 {
		c.Roots = 4
	}
	if c.Acks == 0 {
		c.Acks = min(3, c.Roots)
	}
	setting.Fill(c.settings())
	return c
}

func (c *Config) settings() []setting.Setting {
	return []setting.Setting{
		setting.Of("Gather", &c.Gather, 70*time.Millisecond),
		setting.Of("Measure", &c.Measure, 3),
		setting.Of("Silence", &c.Silence, 6*time.Second),
		setting.Of("Probe", &c.Probe, time.Second),
		setting.Of("Retry", &c.Retry, 1500*time.Millisecond),
		setting.Of("Tries", &c.Tries, 3),
		setting.Of("GiveUp", &c.GiveUp, 10*time.Second),
		setting.Of("Asks", &c.Asks, 1024),
	}
}

// votes is how many roots must have no pointer before an object counts as absent: a majority, and
// more than can have missed a publish.
func (c Config) votes() int { return max(c.Roots/2+1, c.Roots-c.Acks+1) }
