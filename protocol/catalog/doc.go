// Package catalog stores millions of object keys in about 40 bytes each
// (docs/design/pointers.md#runs).
//
// A [Segment] is an immutable [List] of up to ten thousand objects of one application, with the
// Merkle trie that proves them, and a bitmap of those that have been removed. Nothing is stored per
// object except its GUID and an 8-byte index entry, and nothing that the garbage collector has to
// scan.
//
// A [Set] holds the segments and the index. An object may be in several segments while it moves
// from one to another.
//
// Invariants, verified by Set.Check:
//   - the index has one entry for each object of each segment, removed or not, in key order;
//   - the counters match the bitmaps.
//
// Packages pointers and journal each keep a Set of the node's own runs; they share the lists.
// Package pointers keeps another for the slices of other servers' runs.
package catalog
