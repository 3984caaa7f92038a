// Package mailbox has the queues that feed a node's event loop (package p2p).
//
//   - Mailbox is the only way for other goroutines to reach the loop. It holds frames from peers
//     and tasks from local goroutines.
//   - FairQueue schedules the frames so that all peers get an equal share of the loop's time, and
//     applies backpressure to each peer separately.
//   - Timers holds the named timers of the state machine.
//
// Invariants: all queues are bounded. The frames of one Flow are delivered in order. A peer is
// only ever blocked by its own frames.
package mailbox
