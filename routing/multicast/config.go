package multicast

import (
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/defaults"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

const (
	// baseTimeout is the timeout of a multicast without a deadline, and the longest of an insertion.
	// An application's multicast lasts longer only while a caller waits for it; see checkLease.
	baseTimeout = 10 * time.Second
	// pollInterval is how often a child that has acknowledged the message is asked for its progress.
	pollInterval = time.Second
	// retryInterval separates attempts to forward to a slot whose nodes are all suspected of failure.
	retryInterval = 200 * time.Millisecond
	// fillDelay is the time that a new member needs to fill its neighbor map. Until then, the member
	// postpones forwarding applications' multicasts, because it would miss parts of the overlay.
	// Announcements of joining nodes are not postponed.
	fillDelay  = time.Second
	maxRunning = 1024 // running multicasts of one application; see pool
	maxEnded   = 1024 // ended multicasts that are kept to detect duplicates
)

// Config configures a Caster.
type Config struct {
	// Self is this node's ID, and Network is the overlay's name. Both are required.
	Self    idspace.ID
	Network string
	// PerPeer is the maximum number of running multicasts of one application from one neighbor. All
	// applications together get twice as many. Insertions are counted separately. If zero, 64.
	PerPeer int
}

// WithDefaults returns c with zero fields set to their defaults.
func (c Config) WithDefaults() Config {
	defaults.Fill(c.settings())
	return c
}

// Validate returns an error that names the first invalid field.
func (c Config) Validate() error {
	if c.Self.IsZero() || c.Network == "" {
		return fmt.Errorf("multicast: Self %v, Network %q: both are required", c.Self, c.Network)
	}
	return defaults.Check("multicast", c.settings())
}

func (c *Config) settings() []defaults.Setting {
	return []defaults.Setting{defaults.Of("PerPeer", &c.PerPeer, 64)}
}
