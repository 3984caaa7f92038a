package links

import (
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/defaults"
)

// The constants of docs/protocol/README.md §10.
const (
	// FirstTimeout is the timeout for a neighbor whose RTT is neither measured nor estimated.
	FirstTimeout = 500 * time.Millisecond
	// GuessMin and GuessMax are the lower and upper limit of the timeout for a neighbor without an
	// RTT sample. That timeout is estimated from network coordinates.
	GuessMin = 300 * time.Millisecond
	GuessMax = time.Second
	// Slack is added to every timeout to allow for scheduling delays at both ends. The value is
	// Bamboo's.
	Slack = 10 * time.Millisecond
	// MinTimeout and MaxTimeout limit every timeout. The maximum is Bamboo's.
	MinTimeout = 100 * time.Millisecond
	MaxTimeout = 5 * time.Second
)

// ClientsPerLink is the default ratio of the limit on clients to the limit on links to members.
const ClientsPerLink = 8

// Config holds the link limits and the timeout parameters.
type Config struct {
	// Cap is the maximum number of links to members, regardless of which side uses them. The default
	// is 160.
	Cap int
	// Clients is the maximum number of links to clients. The default is ClientsPerLink times Cap.
	Clients int
}

// WithDefaults returns c with every zero field set to its default.
func (c Config) WithDefaults() Config {
	defaults.Fill(c.settings())
	if c.Clients == 0 {
		c.Clients = ClientsPerLink * c.Cap
	}
	return c
}

func (c *Config) settings() []defaults.Setting {
	return []defaults.Setting{
		defaults.Of("Cap", &c.Cap, 160),
	}
}

// Validate returns an error that identifies the first invalid field of c.
func (c Config) Validate() error {
	if err := defaults.Check("links", c.settings()); err != nil {
		return err
	}
	switch {
	case c.Cap < 8:
		return fmt.Errorf("links: Cap is %d, want at least 8", c.Cap)
	case c.Clients < 0:
		return fmt.Errorf("links: Clients is %d, must not be negative", c.Clients)
	}
	return nil
}
