// Package surrogate knows the root rule, and thereby the next hop of every route: Tapestry's
// surrogate routing (JSAC §III-A, §III-B), written as a distance. No other package knows the rule.
//
// The surrogate distance δ(v,k) of node v from key k is the string of digits (v[l] − k[l]) mod
// radix. The root of k is the live node with the smallest δ(v,k) (docs/adr/0001-root-rule.md).
//
//   - Tables are what one node knows of others. Tables.Next returns the Hop that a route takes
//     from there; a Skip names nodes that it must not use.
//   - Tables.Course returns the hop that a route takes while nobody is suspected. Pointers are
//     placed along it.
//   - Tables.Heirs lists the nodes that become root after this one; Root finds the root among a
//     list.
//   - Tables.Holes lists the Holes, empty slots of the neighbor map, that a route passes over.
//     Package holecheck asks other nodes about them.
//
// A hop depends on nothing but these tables and the key, so a node that knows more than the sender
// corrects the path. The paper sends the level along with the message; here each hop starts at
// digit 0 again.
//
// Invariants: every hop that Next names has a smaller δ than this node, so no route can loop. Next
// never says that this node is the root while a node with a smaller δ is known that is not
// excluded, suspected or not. It allocates nothing.
//
// Layer 3: imports idspace, wire, neighbormap and leafset; routing and the machines import it.
package surrogate
