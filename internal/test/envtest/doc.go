// Package envtest runs text stories for state machines. It has an env.Env with virtual time, which
// writes a line for everything that a machine sends, posts, delivers and reports. The package
// routetest below it has a router for these stories.
//
// Peers and objects have names. The ID of a name is its hash, as the ID of a node is the hash of
// its peer ID. Lines show the name instead of the ID.
//
// It has no layer: only tests may import it.
package envtest
