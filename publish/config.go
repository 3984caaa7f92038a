package publish

import (
	"cmp"
	"fmt"
	"iter"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/defaults"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

const (
	retryTimeout = 1500 * time.Millisecond // timeout before an unacknowledged request is resent
	giveUpTime   = 10 * time.Second        // timeout of a publication without a caller's deadline
	leaveTimeout = 2 * time.Second         // maximum wait for the roots during a graceful leave
	portionSize  = 256                     // objects republished or withdrawn per event loop step
)

// Config configures a Publisher. Zero durations and counts select the defaults.
type Config struct {
	Space      idspace.Space // required
	Self       idspace.ID    // required
	Network    string        // required: records of other networks are refused
	Generation uint64        // this node's generation: the high part of its sequence numbers
	// Record is this node's signed node record, which accompanies every pointer. It must be set before
	// anything is published. env.SelfChanged replaces it.
	Record *wire.SignedRecord

	// FromLastRun yields the objects that were published before a restart. They are served
	// immediately, and their pointers are renewed when they are republished.
	FromLastRun iter.Seq[pointers.Key] // optional

	Roots int // number of roots per object, one for each salted key; default 4
	Acks  int // roots that must acknowledge for success; default 3, at most Roots

	Period   time.Duration // mean interval at which an object is republished; default 30 min
	TTL      time.Duration // lifetime of a signed record, in whole seconds; default 1 h
	Trusting bool          // assume that no member is malicious, and run no placement audits

	Window int // publications in flight at which republishing pauses; default 256
}

// Validate returns an error that names the first invalid field.
func (c Config) Validate() error {
	d := c.withDefaults()
	switch {
	case c.Space == idspace.Space{}:
		return fmt.Errorf("publish: Space is not set")
	case c.Self.IsZero():
		return fmt.Errorf("publish: Self is not set")
	case c.Network == "" || len(c.Network) > wire.MaxNetwork:
		return fmt.Errorf("publish: Network has %d bytes, want 1 to %d", len(c.Network), wire.MaxNetwork)
	case d.Roots < 1 || d.Roots > wire.MaxRoots:
		return fmt.Errorf("publish: Roots is %d, want 1 to %d", d.Roots, wire.MaxRoots)
	case d.Acks < 1 || d.Acks > d.Roots:
		return fmt.Errorf("publish: Acks is %d, want 1 to Roots = %d", d.Acks, d.Roots)
	case d.TTL < d.Period || d.TTL%time.Second != 0:
		return fmt.Errorf("publish: TTL is %v, want whole seconds, at least Period = %v", d.TTL, d.Period)
	}
	return defaults.Check("publish", d.settings())
}

func (c Config) withDefaults() Config {
	c.Roots = cmp.Or(c.Roots, 4)
	c.Acks = cmp.Or(c.Acks, min(3, c.Roots))
	defaults.Fill(c.settings())
	return c
}

func (c *Config) settings() []defaults.Setting {
	return []defaults.Setting{
		defaults.Of("Period", &c.Period, 30*time.Minute),
		defaults.Of("TTL", &c.TTL, time.Hour),
		defaults.Of("Window", &c.Window, 256),
	}
}
