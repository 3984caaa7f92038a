// Package values stores values at the roots of their keys: IPNS records and public keys
// (docs/protocol/extensions.md §7.7), and the merged values of Node.MergeValue and Node.Counter
// (§7.11).
//
//	calls.go       the calls of applications, and their errors
//	network.go     the messages, and this node's position in the overlay
//	store.go       the values that this node holds; persist.go writes them to the datastore,
//	               and adopts those of a former identity
//	order.go       which of two values is better
//	answer.go      requests of other nodes
//	catch_up.go    a new root consults the nodes that were responsible before
//	replicate.go   keeps each stored value at its roots and their successors
//	handover.go    passes the values on before this node leaves
//	quorum.go      reads and writes at a quorum of roots, with read repair
//	merged.go      reads and updates of merged values; merge.go merges them and limits their size
//	writers.go     this node's persistent identity as a writer
//	counter.go     a counter, as a merged value
//	pages.go       transfers values that do not fit in one message
//
// Invariants:
//   - Every stored value was valid on arrival, and is the best (or the merge) of the values
//     received for its key. With a datastore, it is durable before it is acknowledged.
//   - The Store stays within its [Limits]. A neighbor can add a value only while its values take no
//     more space than remains free.
//   - A merged value with the clock (writer, n) includes the writer's updates up to n.
//   - Copying a value never extends its lifetime; only a write does, or a read of a merged value.
package values
