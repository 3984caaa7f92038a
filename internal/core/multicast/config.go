package multicast

import (
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/setting"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// Config holds the limits and timeouts of a Caster.
type Config struct {
	// Self is this node's ID, and Network is the overlay's name. Both are required.
	Self    idspace.ID
	Network string
	// Life is the timeout of a multicast without a deadline, and the maximum that a peer may request.
	// If zero, 10 s.
	Life time.Duration
	// Poll is the interval at which a child that has acknowledged the message is asked for its
	// progress. If zero, 1 s.
	Poll time.Duration
	// Again is the retry interval for forwarding to a routing table slot whose nodes are all suspected
	// of failure. If zero, 200 ms.
	Again time.Duration
	// Fill is the time that a new member needs to fill its neighbor map. Until then, the member
	// postpones forwarding applications' multicasts, because it would miss parts of the overlay.
	// Announcements of joining nodes are not postponed. If zero, 1 s.
	Fill time.Duration
	// Calls is the maximum number of running and recently ended multicasts that are kept. PerPeer is
	// the maximum number of running multicasts from one neighbor. If zero, 1024 and 64.
	Calls, PerPeer int
}

// WithDefaults returns c with zero fields set to their defaults.
func (c Config) WithDefaults() Config {
	setting.Fill(c.settings())
	return c
}

// Validate returns an error that names the first invalid field.
func (c Config) Validate() error {
	if c.Self.IsZero() || c.Network == "" {
		return fmt.Errorf("multicast: Self %v, Network %q: both are required", c.Self, c.Network)
	}
	return setting.Check("multicast", c.settings())
}

func (c *Config) settings() []setting.Setting {
	return []setting.Setting{
		setting.Of("Life", &c.Life, 10*time.Second),
		setting.Of("Poll", &c.Poll, time.Second),
		setting.Of("Again", &c.Again, 200*time.Millisecond),
		setting.Of("Fill", &c.Fill, time.Second),
		setting.Of("Calls", &c.Calls, 1024),
		setting.Of("PerPeer", &c.PerPeer, 64),
	}
}
