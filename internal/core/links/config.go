package links

import (
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/setting"
)

// Config holds the link limits and the timeout parameters.
type Config struct {
	// Cap is the maximum number of links, regardless of which side uses them. The default is 160.
	Cap int
	// Clients is the maximum number of links to clients. The default is a quarter of Cap.
	Clients int
	// FirstTimeout is the timeout for a neighbor whose RTT is neither measured nor estimated. The
	// default is 500 ms.
	FirstTimeout time.Duration
	// GuessMin and GuessMax are the lower and upper limit of the timeout for a neighbor without an RTT
	// sample. That timeout is estimated from network coordinates. The defaults are 300 ms and 1 s.
	GuessMin, GuessMax time.Duration
	// Slack is added to every timeout to allow for scheduling delays at both ends. The default is 10
	// ms, as in Bamboo.
	Slack time.Duration
	// MinTimeout and MaxTimeout limit every timeout. The defaults are 100 ms and 5 s (Bamboo's
	// maximum).
	MinTimeout, MaxTimeout time.Duration
}

// WithDefaults returns c with every zero field set to its default.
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

// Validate returns an error that identifies the first invalid field of c.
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
