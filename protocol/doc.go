// Package protocol has no code. The packages below it are the vocabulary of the algorithm:
//   - idspace, keyrange and mono: identifiers, ranges of keys, and time.
//   - wire: the messages between nodes.
//   - env: all that a state machine can do, and the messages between the machines of one node.
//   - lease, batch and catalog: proofs that a server is alive, and that it has published an object.
//   - window and defaults: a congestion window, and the defaults of configurations.
//
// They are deterministic, and import only each other. Begin with env/env.go.
//
// The algorithm itself is in the directories neighbormap, leafset, surrogate, routing, heartbeat,
// publish and locate. They and this directory are importable only because Go requires it, and their
// names may change in any release.
package protocol
