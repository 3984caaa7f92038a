// Package nat adapts a node to NATs and firewalls (docs/protocol/membership.md §5.13,
// docs/design/connections.md#nat-traversal). Except for package dialback, the protocols are
// libp2p's: circuit relay v2, hole punching (DCUtR), UPnP and NAT-PMP. This package decides when to
// use them, and with which peers.
//
// A member routes for other nodes, so they must be able to dial it. A node that cannot be dialed
// runs as a client: it connects to a few members, its routers, and appears in no routing table.
//
//   - traversal.go: the Traversal, which owns the parts below.
//   - evidence.go: deciding whether members can dial this host.
//   - reachability.go: collecting that evidence, and mapping ports if they cannot.
//   - probe.go: asking members to dial this host back.
//   - autonat.go: the same by AutoNAT, for members that serve no dial-backs.
//   - own_addrs.go: the addresses that the node announces.
//   - relay.go: relaying connections to this node's clients.
//   - reservations.go: making this node's routers its relays.
//   - paths.go: tracking relayed and punched connections.
//   - punch.go: repeating hole punching while a connection is relayed.
//   - roaming.go, observe.go: noticing that a client has a new address.
//   - sites.go: which hosts share this one's network.
//
// Package recovery changes the node's role when its reachability changes.
//
// Invariants: a relay serves only members. Ports are mapped only after a member with a public
// address has failed to reach this host.
package nat
