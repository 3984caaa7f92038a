// Package multicast carries one message to every node under a prefix, and brings back how many have
// it: JSAC's acknowledged multicast (§III-C; Hildrum et al. §4.1; docs/protocol/membership.md
// §5.9). Membership uses it to tell nodes of a joining one, and applications can use it for
// announcements.
//
// A node under the prefix passes the message to one node of every slot in its rows from a level on.
// Each of those does the same from the level after that slot's. So every node is reached once, with
// as many messages as there are nodes, as long as no map lacks a node that it should have. If a
// branch does not acknowledge, or its node dies, another node of its slot gets it (takeover.go).
// When all branches have answered and this node's own part is done, the sums go back to the sender.
//
// It departs from JSAC in two ways. A receiver acknowledges twice, at once and when its part of the
// tree is done, so that a dead branch can be told from a slow one. And nodes that are being
// inserted (neighbormap.Pin) get a copy of each insertion under their prefix but do not pass it on,
// because their maps are not full yet.
//
// A client has a router pass on what it sends. Clients get nothing that others send.
//
// Invariants: a node handles a call once; every call is answered, at its deadline at the latest;
// the calls under way, in all and from one neighbor, are bounded.
//
// Layer 5: imports surrogate and below; node alone imports it.
package multicast
