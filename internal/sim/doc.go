// Package sim simulates an overlay of thousands of nodes in virtual time. It sends requests,
// crashes and restarts nodes, and compares every result with the ground truth at that moment. The
// nodes run the same code as on real hosts.
//
// This package implements the scenario: the overlay's construction, churn, request load, and the
// oracles, which check invariants with a global view of all nodes. Its subpackages provide the
// network (world), the event queue (calendar), delays and churn traces (topology), the results
// (report) and their plots (plot).
//
// A lookup is evaluated in two ways. It is true if the responder was the root among all active
// nodes at that moment. It is consistent if it agrees with the majority of the ten nodes that
// looked up the same key concurrently (Bamboo's test [4]).
//
// Invariants: the same Config gives the same trace hash on every computer. The oracles and the
// evaluation of results do not affect the run.
//
// Nodes join in groups and settle for 40 s, unless the overlay starts converged, as it does with
// malicious nodes. If there are more nodes than hosts in the latency data, several share a host,
// each with its own access delay. Nodes run the same dial scheduler as libp2p hosts. Opening a
// connection takes two round trips, or 1.3 to 5 s if it fails. Idle connections close after 30 s.
// Uplinks queue 2 s of frames. On a stream, a lost packet arrives at least 200 ms late, and delays
// those behind it.
//
// Unlike the daemon's transport, simulated nodes do not delay acknowledgements.
package sim
