// Package holecheck prevents a node with an incomplete neighbor map from wrongly acting as root
// (docs/design/routing.md#hole-checks). A node concludes that it is the root of a key when
// routing skips only empty slots, called holes. Before the node answers as root, the Checker
// verifies each hole by querying a witness: another node close to that part of the ID space. Holes
// within the covered span of the leaf set need no check.
//
// The original Tapestry trusts its holes. The behavior differs only while a map is incomplete.
//
// A witness is not trusted either. Package membership probes the nodes that the witness reports,
// and the request continues once one of them is admitted to the map. An "empty" result is cached,
// with a TTL that grows while the map stays unchanged at the hole's level.
//
// The Checker also acts as a witness for other nodes (on_witness.go).
//
// Invariants: at most one check per hole is in progress; the number of cached checks is bounded; a
// check ends after at most Witnesses witnesses.
package holecheck
