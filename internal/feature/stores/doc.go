// Package stores publishes objects for content stores: HTTP servers beside the node, each with a
// name, a URL, a health check and a set of objects (docs/protocol/extensions.md §7.14).
//
// The objects get ordinary pointers, which name the node. The node's record lists the applications
// in which it has stores. A requester that finds such a pointer asks the node which of its healthy
// stores have the object, so a store that goes down or returns changes no pointer.
//
//   - spec.go, path.go: what describes a store, and the rules for URLs and paths.
//   - service.go: registering and removing stores.
//   - store.go, sets.go: a store's set of objects, and the calls that change it.
//   - placement.go: keeping the published objects in step with the sets.
//   - runs.go: what makes a restart cheap.
//   - health.go, samples.go: the checks. status.go reports their results.
//   - presence.go, reach.go: what is tested before a redirect.
//   - query.go: both sides of a requester's query.
//
// Invariants: a change of a set is persisted before it has any effect. An object is withdrawn only
// when neither a store, the journal nor a guest has it.
package stores
