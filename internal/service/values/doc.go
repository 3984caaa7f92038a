// Package values stores self-validating values at the roots of their keys: IPNS records, public
// keys (docs/protocol/extensions.md §7.7) and the merged values of Node.MergeValue.
//
// The [Store] holds the values that this node is responsible for. The [Service] performs quorum
// reads and writes with read repair, and replicates stored values to the successors of their roots.
//
// Invariants: every stored value was valid on arrival, and is the best (or the merge) of the values
// received for its key. The Store stays within its [Limits]. A neighbor can add a value only while
// its values take no more space than remains free. With a datastore, values survive a restart.
//
// Layer 7: the root package imports it.
package values
