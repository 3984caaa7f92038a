package routing

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/setting"
)

// Config bounds what a router keeps.
type Config struct {
	// Pending is the most envelopes that wait for an acknowledgement or a verdict. Beyond it
	// requests are refused and replies dropped. One neighbor may use as much as is still free. If
	// zero, 8192.
	Pending int
	// Calls is the most calls consumed here whose answers are remembered. If zero, 8192.
	Calls int
	// Dial is how long the first hop of RouteVia may take, dialing included. If zero, 3 s.
	Dial time.Duration
	// Life is how long a request may travel if its caller has set no deadline. If zero, 10 s.
	Life time.Duration
	// Park is how often parked envelopes look for a way again. If zero, 200 ms.
	Park time.Duration
	// Settle is how soon they look after the tables have changed. Changes within that time cause
	// one look. If zero, 10 ms.
	Settle time.Duration
	// Pass is how long a joining node waits for the answer to a request that it has passed on to a
	// member, before it becomes a member itself. If zero, 1.5 s.
	Pass time.Duration
	// Lossy says that links lose messages while both ends live. Then all replies are acknowledged.
	Lossy bool
	// Alone makes Near return no nodes, to measure what near nodes contribute.
	Alone bool
}

// WithDefaults returns c with zero fields filled in.
func (c Config) WithDefaults() Config {
	setting.Fill(c.settings())
	return c
}

// Validate returns an error that names the first wrong field.
func (c Config) Validate() error { return setting.Check("routing", c.settings()) }

func (c *Config) settings() []setting.Setting {
	return []setting.Setting{
		setting.Of("Pending", &c.Pending, 8192),
		setting.Of("Calls", &c.Calls, 8192),
		setting.Of("Dial", &c.Dial, 3*time.Second),
		setting.Of("Life", &c.Life, 10*time.Second),
		setting.Of("Park", &c.Park, 200*time.Millisecond),
		setting.Of("Settle", &c.Settle, 10*time.Millisecond),
		setting.Of("Pass", &c.Pass, 1500*time.Millisecond),
	}
}
