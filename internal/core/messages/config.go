package messages

import (
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/setting"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// Config bounds how many messages a Carrier sends and receives at once. Zero means the default.
type Config struct {
	Space   idspace.Space // required
	Self    idspace.ID    // required
	Network string        // required: it is in the signature of messages
	Roots   int           // salted roots of an object, the same as in publish; default 4

	Sends    int           // most sends under way at once; default 1024
	Inbound  int           // most messages with the application at once; default 1024
	Replicas int           // how many servers the first locate asks for; default 4
	Rounds   int           // most locates for one message to an object; default 3
	Taken    int           // messages remembered, so that none is handled twice; default 1048576
	GiveUp   time.Duration // deadline of a send or message that has none; default 10 s
	MaxLife  time.Duration // longest time that the application may have a message; default 2 min

	Trusting bool // all members are trusted: what they say of another node is not checked

	// Forward is called with each message that passes this node. It returns false to stop the
	// message, which is then refused. It runs within a step and must not block. Nil lets all pass.
	Forward func(*env.Upcall) bool
	// Stops reports whether Forward may stop the messages of an application. Nil: it stops none.
	Stops func(app string) bool
}

// Validate returns an error that names the first wrong field.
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
	return setting.Check("messages", d.settings())
}

func (c Config) withDefaults() Config {
	setting.Fill(c.settings())
	return c
}

func (c *Config) settings() []setting.Setting {
	return []setting.Setting{
		setting.Of("Sends", &c.Sends, 1024),
		setting.Of("Inbound", &c.Inbound, 1024),
		setting.Of("Replicas", &c.Replicas, 4),
		setting.Of("Rounds", &c.Rounds, 3),
		setting.Of("Roots", &c.Roots, 4),
		setting.Of("Taken", &c.Taken, 1<<20),
		setting.Of("GiveUp", &c.GiveUp, 10*time.Second),
		setting.Of("MaxLife", &c.MaxLife, 2*time.Minute),
	}
}
