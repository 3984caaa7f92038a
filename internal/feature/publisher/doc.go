// Package publisher carries out an application's calls to publish and withdraw objects. It sits
// between the public API and the core's publish state machine, and adds durability, batching and
// retries.
//
//	calls.go     the calls that wait for their result; bulk.go reports on those with many objects
//	queue.go     the desired states that no caller waits for; share.go batches concurrent calls
//	intents.go   which of the concurrent calls for an object is the latest
//	orders.go    what each order of the queue does; replay.go tracks those from the journal
//	apply.go     the steps of a publish and of a withdrawal, in order
//	change.go    their last step, the one path to the core: select, journal, submit, wait, clean up
//	journal.go   the journal's part in each kind of change
//	expiry.go    the deadlines of announcements, and their withdrawal
//
// Subpackage foreach applies an operation to many objects, with batching, pacing and retries.
//
// A volatile publish or withdrawal is one that bypasses the journal, and so has no effect after a
// restart.
//
// Invariants: the journal and the core see the changes to an object in the same order. A journaled
// withdrawal reaches the core even if its caller has left. Neither a call nor a queued order undoes
// a later one.
package publisher
