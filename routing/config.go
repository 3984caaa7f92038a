package routing

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/defaults"
)

// Config holds the limits and timeouts of a Router.
type Config struct {
	// Pending is the maximum number of envelopes that may wait in the router, for example for an
	// acknowledgement or a probe result. At this limit, requests are refused and replies are dropped.
	// To leave room for others, one neighbor may use only as many entries as remain free. If zero,
	// 8192.
	Pending int
	// Calls is the maximum number of requests served by this node that are cached, with their replies,
	// in order to answer duplicates. If zero, 8192.
	Calls int
	// Dial is the timeout for the first hop of RouteVia, including the dial. If zero, 3 s.
	Dial time.Duration
	// TTL is the timeout of a request whose caller has set no deadline. If zero, 10 s.
	TTL time.Duration
	// Park is the interval at which parked envelopes (those without a usable next hop) are retried. If
	// zero, 200 ms.
	Park time.Duration
	// Settle is how long after a change of the routing tables the router retries the envelopes that
	// had no usable next hop. Changes within this delay share one retry. If zero, 10 ms.
	Settle time.Duration
	// Pass is the longest time that a joining node waits for the reply to a request that it has
	// forwarded to a member. The node does not become a member while it waits. If zero, 1.5 s.
	Pass time.Duration
	// Lossy indicates that links can lose messages even while both ends are up. If it is set, all
	// replies are acknowledged.
	Lossy bool
	// Alone makes Near return no nodes, so that experiments can measure the benefit of near nodes.
	Alone bool
}

// WithDefaults returns c with zero fields set to their defaults.
func (c Config) WithDefaults() Config {
	defaults.Fill(c.settings())
	return c
}

// Validate returns an error that names the first invalid field.
func (c Config) Validate() error { return defaults.Check("routing", c.settings()) }

func (c *Config) settings() []defaults.Setting {
	return []defaults.Setting{
		defaults.Of("Pending", &c.Pending, 8192),
		defaults.Of("Calls", &c.Calls, 8192),
		defaults.Of("Dial", &c.Dial, 3*time.Second),
		defaults.Of("TTL", &c.TTL, 10*time.Second),
		defaults.Of("Park", &c.Park, 200*time.Millisecond),
		defaults.Of("Settle", &c.Settle, 10*time.Millisecond),
		defaults.Of("Pass", &c.Pass, 1500*time.Millisecond),
	}
}
