package holecheck

import (
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/setting"
)

const (
	// relayedTTL is how long requests are relayed to a node in a hole before the hole is checked
	// again. If the node fails, its neighbors detect that within this time.
	relayedTTL = 5 * time.Second
	maxChecks  = 512 // cached checks
)

// Config holds the timeouts and limits of a Checker.
type Config struct {
	// WitnessTimeout is the timeout for a witness's reply, including any forwarding of the query. The
	// default is 750 ms.
	WitnessTimeout time.Duration
	// Witnesses is the number of witnesses that are queried, one after another, before a check gives
	// up with an indeterminate result. The default is 2.
	Witnesses int
	// ProbeTimeout is the timeout for probing the nodes that a witness has reported. The default is 5
	// s.
	ProbeTimeout time.Duration
	// RetryInterval is how soon a hole may be checked again after an unsatisfactory result: either no
	// witness gave a usable reply, or the hole contains a live node that could not be added to the
	// neighbor map. The default is 1 s.
	RetryInterval time.Duration
	// Empty is the initial TTL of an "empty" result. The TTL doubles, up to Longest, each time the
	// hole is found empty again, and is reset when the map changes at the hole's level. The defaults
	// are 30 s and 8 min.
	Empty, Longest time.Duration
}

// WithDefaults returns c with every zero field set to its default.
func (c Config) WithDefaults() Config {
	setting.Fill(c.settings())
	return c
}

// Validate returns an error that identifies the first invalid field of c.
func (c Config) Validate() error {
	if err := setting.Check("holecheck", c.settings()); err != nil {
		return err
	}
	if c.Longest < c.Empty {
		return fmt.Errorf("holecheck: Longest is %v, want at least Empty, %v", c.Longest, c.Empty)
	}
	return nil
}

func (c *Config) settings() []setting.Setting {
	return []setting.Setting{
		setting.Of("WitnessTimeout", &c.WitnessTimeout, 750*time.Millisecond),
		setting.Of("Witnesses", &c.Witnesses, 2),
		setting.Of("ProbeTimeout", &c.ProbeTimeout, 5*time.Second),
		setting.Of("RetryInterval", &c.RetryInterval, time.Second),
		setting.Of("Empty", &c.Empty, 30*time.Second),
		setting.Of("Longest", &c.Longest, 8*time.Minute),
	}
}
