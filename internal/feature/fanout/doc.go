// Package fanout delivers a message to all servers of an object. It implements Node.RouteToAll
// (docs/protocol/extensions.md §7.12).
//
// The sender queries a quorum of the object's roots for the list of servers, and sends each server
// the message directly. If the object has more servers than a root stores, the sender multicasts
// the message to the whole overlay instead, and nodes that are not servers ignore it. A subtree is
// the set of nodes under one ID prefix; multicasts are retried per subtree.
//
// Servers deduplicate messages by sender and message ID, also across restarts (inbox.go), so
// retries are safe. The sender numbers and signs its messages to an object (outbox.go, header.go),
// and a server handles them in order, one at a time (order.go, queue.go, line.go).
//
// Sender and servers keep a message until it is settled (buffer.go). The functions in plan.go
// decide who repairs it: the sender (repair.go, search.go), or else the servers (gossip.go).
package fanout
