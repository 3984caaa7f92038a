// Package envtest supports data-driven tests of the core's state machines. Its Env is an env.Env
// with virtual time that logs a line for everything that a state machine sends, posts, delivers or
// emits. Package routetest adds a fake router.
//
// Tests refer to peers and objects by name. The ID for a name is its hash, just as a node's ID is
// the hash of its peer ID. The output shows names instead of IDs.
//
// It has no layer: only tests may import it.
package envtest
