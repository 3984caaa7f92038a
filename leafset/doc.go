// Package leafset implements the leaf set of Pastry and Bamboo ([6] and [4] in
// docs/measurements/papers.md): a node's closest neighbors on the ring of IDs, perSide in each
// direction. In this package, "member" means a member of the Set. In a small overlay, a member may
// be on both sides.
//
// Begin with set.go; change.go inserts and removes members. The set sends no messages. It is
// gossiped in heartbeat/membership/exchange.go, and first filled by the join (join.go there).
//
// It imports only protocol.
//
// This package is a part of a node, and is not meant to be used alone. Programs import the root
// package, [github.com/tapestry-dolr/tapestry].
//
// The original Tapestry has no leaf set. Here it is used to repair the neighbor map, to confirm
// joins and to hold copies of pointers. It does not define which node is the root of a key.
//
// The covered span is the arc around this node on which, according to its peers, every live node is
// a member. A Claim is a peer's statement of its own covered span; Vouch uses it to extend this
// node's span.
//
// Invariants (see Check): each side holds the perSide closest members in its direction, closest
// first; this node is not a member; only members are suspects; each end of the covered span is a
// member or this node.
//
// Only package membership writes the set.
package leafset
