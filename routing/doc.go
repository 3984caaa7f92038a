// Package routing is the router of the Tapestry paper (JSAC §IV, Fig. 7;
// docs/measurements/papers.md). It forwards envelopes (wire.Routed messages) over open links. A
// request travels hop by hop toward the root of a key, and its reply travels back along the same
// path (docs/protocol/README.md §6).
//
// Begin with request.go. A request enters the Router through OnRouted, or through Route if it
// originates at this node. decide chooses the next hop (hops.go, surrogate/surrogate.go) and calls
// the Upcall registered for the request's body kind. Unless the Upcall consumes the request, send
// (transit.go) passes it to the next hop. Answer (reply.go) sends the reply.
//
// The paper's router also holds the object pointers. Here they are in
// publish/pointers/store.go, and Upcalls store them (publish/algorithm.go) and look them up
// (locate/algorithm.go). RouteToObject and RouteToNode are in locate/messages/on_send.go.
//
// Below it, package multicast reaches all nodes under a prefix, and package holecheck verifies that
// a slot is empty. They import only surrogate, neighbormap, leafset and protocol.
//
// This package is a part of a node, and is not meant to be used alone. Programs import the root
// package, [github.com/tapestry-dolr/tapestry], whose Node.Routing is the libp2p router.
//
// The rest of the package adds to the paper's router:
//   - Each hop acknowledges an envelope to the previous hop. If the acknowledgement times out, the
//     sender immediately tries a different node and notifies the failure detector (unacked.go,
//     retry.go, docs/design/routing.md#acknowledgements).
//   - If all possible next hops are suspected, the envelope is parked until the failure detector
//     has decided about them (parked.go). This node does not reply as root in place of a
//     suspected node.
//   - Before this node replies as root for a route that skipped an empty slot, the Guard checks
//     that the slot really has no live node (guard.go).
//   - A Leader is an Upcall that provides route hints from stored pointers (hint.go).
//   - After recent failures, a next hop is probed before it gets an application message (probe.go).
//   - While this node is joining, members reply in its place (joining.go).
//   - A congestion window limits the application requests that originate here (pace.go). Those of
//     other nodes are rejected while this node's uplink is congested (busy.go,
//     docs/design/routing.md#overload). Each neighbor has a quota (quota.go).
//   - Flow control keeps the envelopes for a link from overflowing its send queue (outbox.go).
//
// Invariants:
//   - Unless it follows a route hint, a request is forwarded only to nodes with a smaller surrogate
//     distance (δ) to its key than this node.
//   - An Upcall never sees a call again after consuming it, and duplicates get the same reply.
//   - All state is bounded in size, and every envelope is dropped at its deadline.
//
// [github.com/tapestry-dolr/tapestry.Node.Query] has an example in a running overlay:
// ExampleNode_Query_crash, in example_protocols_test.go.
package routing
