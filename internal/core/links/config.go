package links

import (
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/setting"
)

// Config holds the bounds on links and the constants of their timeouts.
type Config struct {
	// Cap is the most links that this node takes part in, whichever side uses them. If zero, 160.
	Cap int
	// Clients is how many of them clients may have. If zero, a quarter of Cap.
	Clients int
	// FirstTimeout is the timeout of a neighbor without a sample or an estimate. If zero, 500 ms.
	FirstTimeout time.Duration
	// GuessMin and GuessMax bound the timeout that is estimated from coordinates before the first
	// sample. If zero, 300 ms and 1 s.
	GuessMin, GuessMax time.Duration
	// Slack is added to every timeout for the scheduling of both ends. If zero, 10 ms (Bamboo).
	Slack time.Duration
	// MinTimeout and MaxTimeout bound every timeout. If zero, 100 ms and 5 s (Bamboo's maximum).
	MinTimeout, MaxTimeout time.Duration
}

// WithDefaults returns c with zero fields filled in.
func (c Config) WithDefaults() Config {
	setting.Fill(c.settings())
	if c.Clients == 0 {
		c.Clients = c.Cap / 4
	}
	return c
}

func (c *Config) settings() []setting.Setting {
	return []setting.Setting{
		setting.Of("Cap", &c.Cap, 160),
		setting.Of("FirstTimeout", &c.FirstTimeout, 500*time.Millisecond),
		setting.Of("GuessMin", &c.GuessMin, 300*time.Millisecond),
		setting.Of("GuessMax", &c.GuessMax, time.Second),
		setting.Of("Slack", &c.Slack, 10*time.Millisecond),
		setting.Of("MinTimeout", &c.MinTimeout, 100*time.Millisecond),
		setting.Of("MaxTimeout", &c.MaxTimeout, 5*time.Second),
	}
}

// Validate returns an error that names the first wrong field.
func (c Config) Validate() error {
	if err := setting.Check("links", c.settings()); err != nil {
		return err
	}
	switch {
	case c.Cap < 8:
		return fmt.Errorf("links: Cap is %d, want at least 8", c.Cap)
	case c.Clients < 0 || c.Clients > c.Cap:
		return fmt.Errorf("links: Clients is %d, want 0 to Cap, which is %d", c.Clients, c.Cap)
	case c.GuessMax < c.GuessMin:
		return fmt.Errorf("links: GuessMax %v is below GuessMin %v", c.GuessMax, c.GuessMin)
	case c.MaxTimeout < c.MinTimeout:
		return fmt.Errorf("links: MaxTimeout %v is below MinTimeout %v", c.MaxTimeout, c.MinTimeout)
	}
	return nil
}
