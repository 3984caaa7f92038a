// Package batch puts many objects under one signature, and proves of any of them that it is under
// it (docs/protocol.md §4.7).
//
// A server that publishes many objects signs one record for all, their header. An object has one
// key for each salt. For each salt the keys of all objects form a trie of hashes, whose root is in
// the header:
//
//	key   H(0 ‖ key)
//	node  H(1 ‖ bit ‖ left ‖ right)     bit: the first one in which the keys below differ
//
// The header travels with one list for each salt. A list has the objects in the order of their
// keys. Where objects were left out, it has the hash of their subtree. That is enough to compute
// the root, and so to prove the objects. A node that passes some of the objects on leaves out the
// others in the same way. So an object costs its own 20 bytes at each hop, and a share of some
// hashes, but no signature.
//
//	part, err := batch.Build(space, guids, 4)         // at the server
//	header := &wire.BatchRecord{App: …}
//	part.Commit(header)                               // then it is signed
//	lists := part.Compact()                           // what a node keeps, by salt
//	packed[salt] = lists[salt].Prove(indexes)         // sent with the header to a next hop
//	part, err = batch.Open(space, header, packed)     // there; and so on
//
// A single object is a batch of one: its header names the object, and it travels without lists.
//
// A batch never changes. More objects are another batch. An object is withdrawn by a tombstone with
// a higher sequence. A new header with the same objects renews all pointers under the old one
// (wire.BatchRecord.Name).
//
// Merkle trees usually branch by position. A trie over keys has a shape that follows from the keys
// alone, so a list needs no positions. There is one trie for each salt, because keys of different
// salts go different ways.
//
// Invariants: every Part proves its objects; leaving out objects twice gives the same list as
// leaving them out at once; Open takes time and memory in proportion to the bytes that it is given.
//
// Layer 1: imports idspace and wire.
package batch
