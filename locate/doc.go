// Package locate finds the servers of an object, and answers other nodes' lookups from the pointers
// stored at this node. It is the object location of the Tapestry paper (JSAC §III-B;
// docs/measurements/papers.md).
//
// Begin with algorithm.go, which is the paper's algorithm. decide.go says when a lookup answers
// found, absent or unknown. The rest of that section of the paper is elsewhere:
//   - Pointers are stored on the way to the root in publish/algorithm.go.
//   - The pointer store is publish/pointers/store.go. It returns an object's pointers
//     (lookup.go) in order of latency (comparePointers in pointer.go).
//   - RouteToObject is locate/messages/on_send.go.
//
// Below it, package messages implements RouteToObject and RouteToNode, package replicas chooses the
// replica for a call (replicas/choice.go), and package vicinity describes the nodes nearby. They
// import only publish, routing, surrogate, neighbormap, leafset and protocol.
//
// Callers ask package replicas through internal/overlay/choice.
//
// This package is a part of a node, and is not meant to be used alone. Programs import the root
// package, [github.com/tapestry-dolr/tapestry], and call Node.LocateObject.
//
// A Locator only dispatches events to its parts, none of which points back to it:
//   - lookups runs this node's lookups (lookup.go).
//   - responder answers queries from the local store (answer.go).
//   - prober measures the servers that a lookup has found (measure.go).
//   - iterations queries the nodes closest to a key directly (iterations.go).
//
// These files are additions to the paper:
//   - plan.go: the nearest node that has the whole list is asked first, and so are nearby nodes.
//   - local.go: a server in the requester's site is preferred, and is reported at once.
//   - nearby.go: a lookup with Within asks only nearby nodes, and no root.
//   - measure.go: the requester waits briefly for more replies, and probes the best few servers.
//   - nearest.go: by default it dials only those that can be the nearest, and yields that early.
//   - unreachable.go: a server that fails its probe is dead only if no route reaches it either.
//   - doubt.go: a node that may be cut off, or may lack pointers, does not say "absent".
//   - pages.go: a lookup for all servers pages through the lists of the roots.
//   - known.go: replies omit the records that the requester has already.
//   - names.go: a trusted responder vouches for its pointers, and may only name their servers.
//   - poll.go: a busy caller checks its list of servers with one root.
//   - iterative.go: malicious nodes can drop or forge routed replies, so the nodes closest to a key
//     are queried directly if no server is found (fallback.go), to check that this node's pointers
//     are stored (audit.go), and to find a new member's true ring neighbors (settle.go).
//     witness.go and testify.go make those queries cheap.
//
// Two words have one meaning each. A doubt is a node's reason not to say "absent"
// (absence.Doubt). A witness is a node that an iterative lookup asks about an object.
// Directory.Doubts and the wire field Doubted are different: they refer to a server that is
// suspected of being dead.
//
// Invariants: every lookup ends exactly once, no later than its deadline; the replicas in a result
// belong to the requested object and to this network, and are not withdrawn. The router may deliver
// a reply before Route returns, so loops that send queries check that their lookup is still
// running.
//
// [github.com/tapestry-dolr/tapestry.Node.LocateObject] has an example in a running overlay:
// ExampleNode_LocateObject_absence, in example_protocols_test.go.
package locate
