package routing

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/setting"
)

// Config holds the limits and timeouts of a Router.
type Config struct {
	// Pending is the maximum number of envelopes waiting for an acknowledgement or a probe result.
	// Beyond it, requests are refused and replies are dropped. A single neighbor may occupy at most as
	// many entries as are still free. If zero, 8192.
	Pending int
	// Calls is the maximum number of locally consumed calls whose replies are cached. If zero, 8192.
	Calls int
	// Dial is the timeout for the first hop of RouteVia, including the dial. If zero, 3 s.
	Dial time.Duration
	// Life is the timeout of a request whose caller has set no deadline. If zero, 10 s.
	Life time.Duration
	// Park is the interval at which parked envelopes (those without a usable next hop) are retried. If
	// zero, 200 ms.
	Park time.Duration
	// Settle is the delay between a change of the routing tables and the retry of parked envelopes.
	// Changes within this delay share one retry. If zero, 10 ms.
	Settle time.Duration
	// Pass is how long a joining node delays becoming a member while it waits for the reply to a
	// request that it forwarded to a member. If zero, 1.5 s.
	Pass time.Duration
	// Lossy indicates that links can lose messages even while both ends are up. If it is set, all
	// replies are acknowledged.
	Lossy bool
	// Alone makes Near return no nodes, so that experiments can measure the benefit of near nodes.
	Alone bool
}

// WithDefaults returns c with zero fields set to their defaults.
func (c Config) WithDefaults() Config {
	setting.Fill(c.settings())
	return c
}

// Validate returns an error that names the first invalid field.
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
