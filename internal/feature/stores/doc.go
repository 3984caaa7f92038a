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
//
// The default health check makes two requests. The first is for a hash of 64 zeros, and any status
// below 500 passes. The second is a HEAD for up to eight announced objects, until one succeeds.
// This detects an unmounted disk or a wrong permission, but tolerates a few evicted files. A
// redirect, or the server's page for missing files, is not a success. A store of hashes whose check
// has never found an object stays listed, because it may require credentials, and so does a store
// that only ever redirects. The status warns of both.
//
// Before a redirect, the store's daemon sends HEAD for the requested file, and caches the result
// for two seconds. The client goes elsewhere if the file is missing or refused; 401, 429 and 503 do
// not count, and until the store has served an object, only 404 and 410 do. The daemon waits at
// most 250 ms, and not at all for a slow store or one with its own check.
//
// A redirect that asks a daemon for the same object counts as 404, because a client would loop.
//
// The response overrules the second request of the check, which thus decides only where the store
// has not answered about the file itself. A store that fails it still gets the clients of each file
// that it serves, and the check asks for that file from then on. A redirect counts too, unless the
// store also redirects the request for a missing file.
//
// A path in a URL is percent-decoded once, and + stays a plus. Case matters, and empty segments and
// "." are dropped. A list skips a path that has a control character, is not UTF-8, exceeds 1,024
// bytes or contains " ./", and counts it as skipped.
package stores
