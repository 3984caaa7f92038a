// Package smallworld is a bounded model checker for overlays of three or four nodes. It explores
// every interleaving of message deliveries, joins, leaves and crashes, up to a depth limit.
//
// Each link is FIFO, like a stream, but messages on different links arrive in any order. The clock
// advances to the next timer only when no message is in flight, so interleavings that no node can
// distinguish lead to the same state. After each interleaving the run continues with a fixed
// latency, and the overlay must converge: for a key with each first digit, all nodes must agree on
// the true root.
//
// A node cannot be copied, so the checker backtracks by replaying its choices from the start. Two
// states are considered equal if every node received the same inputs at the same times, and every
// link has the same number of queued messages. This is exact, because nodes are deterministic and
// send messages only in response to inputs.
//
// Invariant: the same Plan and Bounds give the same Result.
//
// This command runs a long search, at about 1,400 states a second:
//
//	go test ./internal/sim/smallworld -states 1000000 -salts 5 -v -timeout 0
package smallworld
