// Package core has no code. Below it, package node assembles the state machines of the algorithm
// into one node, and dispatches each message and timer. Three more state machines serve the
// runtimes: recovery gets a node into its overlay, dial schedules handshakes, and roster decides
// whom a private overlay admits.
//
// They are deterministic, and import nothing else from internal. Begin with node/node.go.
package core
