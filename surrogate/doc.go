// Package surrogate implements the surrogate routing of the Tapestry paper (JSAC §III-B, NEXTHOP in
// Fig. 3; docs/measurements/papers.md): the rule that assigns each key a root node, and the choice
// of the next hop towards it. No other package implements this rule.
//
// Begin with [Tables.Next] in surrogate.go, which is NEXTHOP. It reads the table of
// neighbormap/map.go, and routing/request.go forwards messages by its result. The join, in which
// the surrogate inserts a new node, is in heartbeat/membership (join.go, insert.go).
//
// Below it, package absence decides when a root may report an object as absent. Both import only
// neighbormap, leafset and protocol.
//
// This package is a part of a node, and is not meant to be used alone. Programs import the root
// package, [github.com/tapestry-dolr/tapestry].
//
// The rule is expressed as a distance. The surrogate distance δ(v,k) from key k to node v is the
// string of digits (v[l] − k[l]) mod radix, compared lexicographically. The root of k is the live
// node with the smallest δ(v,k) (docs/design/routing.md#the-root-of-a-key).
//
//   - [Tables] holds one node's routing state. [Tables.Next] returns the next [Hop] towards a key,
//     avoiding the nodes in a [Skip].
//   - [Tables.Course] returns the next hop without regard to suspicion. Pointers are placed along
//     these hops.
//   - [Tables.Heirs] returns this node's successors as root. [Root] finds the root in a list.
//   - [Tables.Holes] returns the empty slots of the neighbor map that a route skips. Package
//     holecheck verifies them with other nodes.
//
// A hop depends only on the local tables and the key, so a node that knows more than the sender
// corrects the path. The paper carries the current level in the message; here each hop starts again
// at level 0.
//
// Invariants: every node that Next forwards to has a smaller δ than this node, so routes cannot
// loop. Next never reports this node as root while it knows a node with a smaller δ, even a
// suspected one, unless that node is excluded. Next does not allocate.
package surrogate
