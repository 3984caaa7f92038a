// Package sim simulates an overlay of thousands of nodes on virtual time. It sends requests,
// crashes and restarts nodes, and compares every answer with what is true at that moment. The nodes
// run the same code as on real hosts.
//
// This package is the scenario: how the overlay starts, which nodes come and go, what they are
// asked, and the oracles, which see all nodes at once. Other packages below this one do the rest:
// world is the network, calendar its event queue, topology the source of delays and sessions,
// report the results as data, and plot their pictures.
//
// A lookup is judged in two ways. It is true if the node that answered was the root among the
// active nodes at that moment, found by comparing them all. It is consistent if most of the ten
// nodes that asked at the same time got the same answer (Bamboo's test [4]).
//
// Invariants: the same Config gives the same trace hash on every machine. The oracles and the
// judging of answers change nothing in the run.
//
// Layer 7: it imports internal/core/node and packages below it, but not internal/host/p2p.
// cmd/tapestry imports it.
package sim
