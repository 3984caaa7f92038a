// Package publisher carries out an application's calls to publish and withdraw objects. It sits
// between the public API and the core's publish state machine, and adds durability, batching and
// retries.
//
//   - [Service] takes the calls, and coordinates the following parts.
//   - [Publisher] submits single objects and batches to the core. With a datastore it journals
//     each change first, and republishes the journal's objects after a restart.
//   - [Batcher] coalesces concurrent single-object publishes into batches.
//   - [Schedule] publishes and withdraws in the background, for callers that do not wait.
//   - [Presence] publishes a client under its own ID, so that peers can find it.
//
// Subpackage foreach applies an operation to many objects, with batching, pacing and retries.
//
// A volatile publish or withdrawal is one that bypasses the journal, and so has no effect after a
// restart.
package publisher
