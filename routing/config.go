package routing

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/defaults"
)

const (
	dialTimeout = 3 * time.Second         // timeout for the first hop of RouteVia, including the dial
	settleDelay = 10 * time.Millisecond   // table changes within this delay share one retry
	passTimeout = 1500 * time.Millisecond // maximum wait of a joining node for a forwarded request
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
	// TTL is the timeout of a request whose caller has set no deadline. If zero, 10 s.
	TTL time.Duration
	// Park is the interval at which parked envelopes (those without a usable next hop) are retried. If
	// zero, 200 ms.
	Park time.Duration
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
		defaults.Of("TTL", &c.TTL, 10*time.Second),
		defaults.Of("Park", &c.Park, 200*time.Millisecond),
	}
}
