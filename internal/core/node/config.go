package node

import (
	"fmt"

	"github.com/tapestry-dolr/tapestry/heartbeat"
	"github.com/tapestry-dolr/tapestry/internal/core/holecheck"
	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/core/membership"
	"github.com/tapestry-dolr/tapestry/internal/core/messages"
	"github.com/tapestry-dolr/tapestry/internal/core/multicast"
	"github.com/tapestry-dolr/tapestry/internal/core/placement"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/locate"
	"github.com/tapestry-dolr/tapestry/publish"
	"github.com/tapestry-dolr/tapestry/routing"
)

// Config says who a node is and how it behaves. Zero fields take their defaults.
type Config struct {
	// Space says how identifiers are read. If zero, idspace.Hex.
	Space idspace.Space
	// Self is this node's identifier, the hash of its peer ID.
	Self idspace.ID
	// Network is the overlay's name, in every record that this node signs or accepts.
	Network string
	// Record is this node's own signed record.
	Record *wire.SignedRecord
	// Generation grows with every restart. It is at least the Unix second of the start.
	Generation uint64
	// Lease is the hash chain whose anchor stands in Record. Without it this node publishes
	// nothing.
	Lease *lease.Chain

	// PerSlot is how many neighbors a slot of the map holds: the primary and its backups.
	// If zero, 3 (JSAC).
	PerSlot int
	// LeafSide is how many nodes the leaf set holds on each side. If zero, 8, but at most
	// a tenth of the cap of links, so that the leaf set leaves room for the map.
	LeafSide int
	// Roots is how many salted roots an object has. If zero, 4.
	Roots int
	// Acks is how many of them must acknowledge a publish. If zero, 3, or Roots if less.
	Acks int
	// Trusting: all members are trusted. This node does not check whether they pass on, store and say
	// what they should.
	Trusting bool
	// Forward is called with each message that passes through this node. It returns false to stop
	// the message. Nil lets all pass.
	Forward func(*env.Upcall) bool
	// Group returns a label for the network that a node is in, "" if none is known. The tables
	// keep neighbors of several groups. Nil: no node has a group.
	Group func(idspace.ID, *wire.SignedRecord) string

	// Same returns an equal record to keep instead of the given one, so that the many nodes of a
	// simulation share each record. Nil: every node keeps its own.
	Same func(*wire.SignedRecord) *wire.SignedRecord

	Links      links.Config
	Heartbeat  heartbeat.Config
	Routing    routing.Config
	Membership membership.Config
	Pointers   pointers.Limits
	Placement  placement.Config
	Publish    publish.Config
	Locate     locate.Config
	Messages   messages.Config
	Multicast  multicast.Config
	Witness    holecheck.Config
}

func (c Config) withDefaults() Config {
	if c.Space == (idspace.Space{}) {
		c.Space = idspace.Hex
	}
	if c.PerSlot == 0 {
		c.PerSlot = 3
	}
	c.Links = c.Links.WithDefaults()
	if c.LeafSide == 0 {
		c.LeafSide = min(8, max(2, c.Links.Cap/10))
	}
	if c.Roots == 0 {
		c.Roots = 4
	}
	if c.Acks == 0 {
		c.Acks = min(3, c.Roots)
	}
	c.Heartbeat = c.Heartbeat.WithDefaults()
	c.Routing = c.Routing.WithDefaults()
	c.Membership = c.Membership.WithDefaults()
	c.Pointers = c.Pointers.WithDefaults()
	c.Multicast = c.Multicast.WithDefaults()
	c.Witness = c.Witness.WithDefaults()
	return c.share()
}

// share copies the settings that several machines need into their configurations.
func (c Config) share() Config {
	c.Publish.Space, c.Publish.Self, c.Publish.Network = c.Space, c.Self, c.Network
	c.Publish.Generation, c.Publish.Record = c.Generation, c.Record
	c.Publish.Roots, c.Publish.Acks = c.Roots, c.Acks
	c.Placement.Space, c.Placement.Self, c.Placement.Network = c.Space, c.Self, c.Network
	c.Placement.Record, c.Placement.Lease = c.Record, c.Lease
	c.Locate.Space, c.Locate.Self, c.Locate.Network = c.Space, c.Self, c.Network
	c.Locate.Roots, c.Locate.Acks = c.Roots, c.Acks
	if c.Trusting {
		c.Locate.Trusting, c.Publish.Trusting, c.Messages.Trusting = true, true, true
	}
	c.Messages.Space, c.Messages.Roots = c.Space, c.Roots
	c.Multicast.Self, c.Multicast.Network = c.Self, c.Network
	c.Messages.Self, c.Messages.Network, c.Messages.Forward = c.Self, c.Network, c.Forward
	return c
}

func (c Config) validate() error {
	switch {
	case c.Network == "" || len(c.Network) > wire.MaxNetwork:
		return fmt.Errorf("node: Network %q: want 1 to %d bytes", c.Network, wire.MaxNetwork)
	case c.PerSlot < 1:
		return fmt.Errorf("node: PerSlot is %d, want at least 1", c.PerSlot)
	case c.LeafSide < 1 || 5*c.LeafSide > c.Links.Cap:
		return fmt.Errorf("node: LeafSide is %d, want at least 1 and both sides within two fifths of the cap of %d links", c.LeafSide, c.Links.Cap)
	case c.Roots < 1 || c.Roots > wire.MaxRoots || c.Roots > c.Space.Radix():
		return fmt.Errorf("node: Roots is %d, want 1 to %d", c.Roots, min(wire.MaxRoots, c.Space.Radix()))
	case c.Acks < 1 || c.Acks > c.Roots:
		return fmt.Errorf("node: Acks is %d, want 1 to Roots, which is %d", c.Acks, c.Roots)
	}
	for _, v := range []interface{ Validate() error }{
		c.Links, c.Heartbeat, c.Routing, c.Membership, c.Pointers, c.Publish, c.Locate, c.Messages, c.Multicast, c.Witness,
	} {
		if err := v.Validate(); err != nil {
			return err
		}
	}
	return nil
}
