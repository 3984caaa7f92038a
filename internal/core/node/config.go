package node

import (
	"cmp"
	"fmt"

	"github.com/tapestry-dolr/tapestry/heartbeat"
	"github.com/tapestry-dolr/tapestry/heartbeat/membership"
	"github.com/tapestry-dolr/tapestry/locate"
	"github.com/tapestry-dolr/tapestry/locate/messages"
	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish"
	"github.com/tapestry-dolr/tapestry/publish/placement"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/routing/multicast"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// Config holds a node's identity and protocol parameters. Zero fields are set to their defaults.
type Config struct {
	// Space defines how IDs are divided into digits. The default is idspace.Hex.
	Space idspace.Space
	// Self is this node's ID, the hash of its peer ID.
	Self idspace.ID
	// Network is the overlay's name. Every record that this node signs or accepts contains it.
	Network string
	// Record is this node's own signed record.
	Record *wire.SignedRecord
	// Generation increases with every restart. It is at least the start time in Unix seconds.
	Generation uint64
	// Lease is the hash chain from which this node reveals tokens to prove that it is alive. Record
	// contains the chain's anchor. If Lease is nil, the node cannot publish.
	Lease *lease.Chain

	// PerSlot is the capacity of a neighbor map slot: the primary plus its backups. The default is 3,
	// as in JSAC.
	PerSlot int
	// LeafSide is the number of leaf set members on each side of the ring. The default is 8, or a
	// tenth of Links.Cap (but at least 2) if that is smaller. This leaves enough links for the
	// neighbor map.
	LeafSide int
	// Roots is the number of roots per object, one for each salt. The default is 4.
	Roots int
	// Acks is the number of roots that must acknowledge a publish. The default is 3, or Roots if that
	// is smaller.
	Acks int
	// Trusting disables the defenses against malicious members: this node does not verify that other
	// nodes forward, store and respond correctly.
	Trusting bool
	// Forward is called for each application message routed through this node. If it is nil, all
	// messages are forwarded.
	Forward func(*env.Upcall) env.Transit
	// Barred has the nodes that the overlay does not admit, but that an uninformed neighbor may still
	// forward for. Their requests are refused, and lookups omit them.
	Barred pointers.Bars
	// BarredPath is the same for the nodes that a message has passed.
	BarredPath links.Bars
	// Group returns a label for a node's IP network, or "" if the network is unknown. The routing
	// tables limit the number of entries with the same label. If Group is nil, there is no such limit.
	Group func(idspace.ID, *wire.SignedRecord) string

	// Same interns records: it returns a shared copy equal to its argument, so that the nodes of a
	// simulation share memory. If Same is nil, each node stores its own copies.
	Same func(*wire.SignedRecord) *wire.SignedRecord
	// Trace receives the inputs and effects of every step. It may be nil.
	Trace env.Trace

	Absence    absence.Config
	Links      links.Config
	Heartbeat  heartbeat.Config
	Routing    routing.Config
	Membership membership.Config
	Pointers   pointers.Limits
	Segments   []catalog.Contents // this node's runs, from before a restart
	Placement  placement.Config
	Publish    publish.Config
	Locate     locate.Config
	Messages   messages.Config
	Multicast  multicast.Config
}

func (c Config) withDefaults() Config {
	if c.Space == (idspace.Space{}) {
		c.Space = idspace.Hex
	}
	c.PerSlot = cmp.Or(c.PerSlot, 3)
	c.Links = c.Links.WithDefaults()
	c.LeafSide = cmp.Or(c.LeafSide, min(8, max(2, c.Links.Cap/10)))
	c.Roots = cmp.Or(c.Roots, 4)
	c.Acks = cmp.Or(c.Acks, min(3, c.Roots))
	c.Heartbeat = c.Heartbeat.WithDefaults()
	c.Routing = c.Routing.WithDefaults()
	c.Membership = c.Membership.WithDefaults()
	c.Pointers = c.Pointers.WithDefaults()
	c.Multicast = c.Multicast.WithDefaults()
	return c.share()
}

// share copies the node-wide settings into the configurations of the state machines that need them.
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
		c.Placement.Trusting = true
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
		return fmt.Errorf("node: LeafSide is %d, want at least 1 and both sides within two fifths of the limit of %d links", c.LeafSide, c.Links.Cap)
	case c.Roots < 1 || c.Roots > wire.MaxRoots || c.Roots > c.Space.Radix():
		return fmt.Errorf("node: Roots is %d, want 1 to %d", c.Roots, min(wire.MaxRoots, c.Space.Radix()))
	case c.Acks < 1 || c.Acks > c.Roots:
		return fmt.Errorf("node: Acks is %d, want 1 to Roots, which is %d", c.Acks, c.Roots)
	}
	for _, v := range []interface{ Validate() error }{
		c.Links, c.Heartbeat, c.Routing, c.Membership, c.Pointers, c.Publish, c.Locate, c.Messages, c.Multicast,
	} {
		if err := v.Validate(); err != nil {
			return err
		}
	}
	return nil
}
