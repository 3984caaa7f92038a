package messages

import (
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/defaults"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

const (
	lookupReplicas = 4                // servers requested by the first lookup
	maxRounds      = 3                // lookups per message
	maxSeen        = 1 << 20          // message IDs kept to detect duplicates
	defaultTimeout = 10 * time.Second // for a message that has no deadline
	maxEnvelopeTTL = 2 * time.Minute  // the most that routers grant
	handlerLease   = 2 * time.Minute  // how long a handler runs without a poll
)

// Config configures a Carrier. Zero values select the defaults.
type Config struct {
	Space   idspace.Space // required
	Self    idspace.ID    // required
	Network string        // required; message signatures cover it
	Roots   int           // salted roots per object; must match publish.Config; default 4

	Sends   int // maximum number of concurrent sends of one application; default 2048
	Inbound int // maximum number of received messages awaiting a reply; default 1024

	Trusting bool // assume that no member is malicious, and believe every refusal

	// Sealer must be set to send private messages, and to receive sealed ones.
	Sealer Sealer
	// Forward, if set, is called for each message in transit through this node. It runs on the event
	// loop and must not block.
	Forward func(*env.Upcall) env.Transit
	// Stops, if set, reports whether Forward may refuse messages of the given application.
	Stops func(app string) bool
}

// Validate returns an error that names the first invalid field.
func (c Config) Validate() error {
	d := c.withDefaults()
	switch {
	case c.Space == idspace.Space{}:
		return fmt.Errorf("messages: Space is not set")
	case c.Self.IsZero():
		return fmt.Errorf("messages: Self is not set")
	case c.Network == "":
		return fmt.Errorf("messages: Network is not set")
	}
	return defaults.Check("messages", d.settings())
}

func (c Config) withDefaults() Config {
	defaults.Fill(c.settings())
	return c
}

func (c *Config) settings() []defaults.Setting {
	return []defaults.Setting{
		defaults.Of("Sends", &c.Sends, 2048),
		defaults.Of("Inbound", &c.Inbound, 1024),
		defaults.Of("Roots", &c.Roots, 4),
	}
}
