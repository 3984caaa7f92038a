package locate

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/defaults"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

const (
	gatherTime   = 70 * time.Millisecond   // time to wait for nearer servers after the first reply
	maxMeasured  = 3                       // number of found servers whose RTT is probed
	maxSilence   = 6 * time.Second         // a neighbor not heard from for this long is probed
	probeTimeout = time.Second             // timeout of a probe or iterative query
	retryTimeout = 1500 * time.Millisecond // timeout before a root is queried again
	giveUpTime   = 10 * time.Second        // timeout of a lookup that has no deadline
)

// Config configures a Locator. Zero durations and counts select the defaults.
type Config struct {
	Space   idspace.Space // required
	Self    idspace.ID    // required
	Network string        // required; records of other networks are rejected

	Roots int // number of roots per object; must match publish.Config; default 4
	Acks  int // roots that must confirm a publish, as in publish.Config; default 3, at most Roots

	Tries int // queries per root before the lookup proceeds without it; default 3
	Asks  int // maximum number of concurrent lookups; default 1024

	Trusting bool // assume that no member is malicious, and run no iterative lookups
}

// Validate returns an error that names the first invalid field.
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
	return defaults.Check("locate", d.settings())
}

func (c Config) withDefaults() Config {
	c.Roots = cmp.Or(c.Roots, 4)
	c.Acks = cmp.Or(c.Acks, min(3, c.Roots))
	defaults.Fill(c.settings())
	return c
}

func (c *Config) settings() []defaults.Setting {
	return []defaults.Setting{
		defaults.Of("Tries", &c.Tries, 3),
		defaults.Of("Asks", &c.Asks, 1024),
	}
}
