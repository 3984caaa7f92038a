// Package multicast delivers a message to every node under an ID prefix, and counts the nodes
// reached. This is JSAC's acknowledged multicast (§III-C; Hildrum et al.;
// docs/protocol/membership.md §5.9). There are three kinds: an insertion, by which package
// membership announces a joining node; an application's announcement; and an application's query,
// whose replies are merged on the way back (query.go).
//
// A node under the prefix forwards the message to one node of every slot from a given level of its
// neighbor map onward. Each receiver does the same, starting one level below that slot. If the
// neighbor maps are complete, this forms a spanning tree that reaches every node with one message.
// If a child does not acknowledge or dies, another node of its slot takes over (takeover.go). When
// all branches and the local handling are complete, a node sends its counts to its parent.
//
// There are two differences from JSAC. A receiver acknowledges twice, on receipt and when its
// subtree is complete, so that a dead branch can be distinguished from a slow one. And joining
// nodes (neighbormap.Pin) get a copy of each insertion under their prefix but do not forward it,
// because their neighbor maps are incomplete.
//
// A client multicasts through one of its routers. It receives the multicasts to all nodes from its
// routers (clients.go). Members that cannot connect use a common neighbor (relay.go).
//
// Invariants: a node handles each call once; every call is answered no later than its deadline; the
// number of running calls is bounded, both in total and per neighbor.
package multicast
