// Package nat adapts a node to NATs and firewalls by switching it between member and client mode
// (docs/protocol/membership.md §5.13).
//
// A member routes for other nodes, so they must be able to dial it. A node that cannot be dialed
// runs as a client: it connects to a few members, its routers, and appears in no routing table.
//
// Reachability is detected by libp2p's AutoNAT service, which asks other hosts to dial this one
// back. Package p2p passes each result to Switch.ReachabilityChanged. In Auto mode the Switch then
// has the node leave the overlay, start a new generation in the other mode and rejoin:
//
//	            unreachable, and at least two neighbors
//	member ───────────────────────────────────────────────► client
//	       ◄───────────────────────────────────────────────
//	                          reachable
//
// Invariants: a mode change never overlaps with a join or with another mode change. A failed change
// is retried with exponential backoff.
//
// Layer 7: it imports types of the core and package job, and controls the node through the Node
// interface.
package nat
