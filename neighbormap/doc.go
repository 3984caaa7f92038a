// Package neighbormap implements the routing table of the Tapestry paper, the neighbor map (JSAC
// §III-B; docs/measurements/papers.md).
//
// Begin with map.go; change.go inserts and removes neighbors. The next hop is chosen in
// surrogate/surrogate.go. The join that fills the map (JSAC §III-C) is in heartbeat/membership:
// join.go for the new node, and insert.go for the others.
//
// Below it, package links holds the RTT and the backpointers of each neighbor. Both import only
// protocol.
//
// This package is a part of a node, and is not meant to be used alone. Programs import the root
// package, [github.com/tapestry-dolr/tapestry].
//
// A Map has a slot for every level l and digit d. The slot holds the known nodes with the lowest
// round-trip time (RTT) whose IDs share exactly l leading digits with this node's ID and continue
// with d. The first node of a slot is its primary, and the others are backups.
//
// There are two differences from the paper. The slot for a node's own digit is unused, because
// routing continues at the next level without a hop. And each Neighbor carries its own suspect
// flag, so that choosing the next hop needs only the slots.
//
// Invariants (see Check): every neighbor is in the slot that its ID determines; a slot holds at
// most perSlot nodes, sorted by RTT and then by ID; the deepest level is not empty. An empty slot,
// a hole, means that no matching node is known. Package membership ensures that it also means that
// none exists.
//
// Only package membership writes the map.
package neighbormap
