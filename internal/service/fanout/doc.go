// Package fanout delivers a message to all servers of an object. It implements Node.RouteToAll
// (docs/protocol/extensions.md §7.12).
//
// The sender queries a quorum of the object's roots for the list of servers, and sends each server
// the message directly. If the object has more servers than a root stores, the sender multicasts
// the message to the whole overlay instead, and nodes that are not servers ignore it. A subtree is
// the set of nodes under one ID prefix; multicasts are retried per subtree.
//
// Servers deduplicate messages by sender and message ID, also across restarts (inbox.go), so
// retries are safe. After Send returns, a background repair loop keeps retrying unresponsive
// servers, within limits of time and memory (repair.go, lacking.go).
//
// The sender numbers and signs its messages to an object (outbox.go, header.go). A server handles
// them in order (order.go), keeps them until they are settled (copies.go), and meanwhile relays
// them to the servers that lack them (gossip.go).
package fanout
