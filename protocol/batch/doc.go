// Package batch lets a server sign many objects with one signature, and lets any holder prove that
// a subset of the objects is covered by that signature (docs/protocol/README.md §4.7).
//
// The server signs one record for the whole batch, the header. Each object has one key per salt.
// For each salt, the keys of all objects form a binary Merkle trie whose root hash is in the
// header:
//
//	leaf        H(0 ‖ key)
//	inner node  H(1 ‖ bit ‖ left ‖ right)     bit: the first bit in which the keys below differ
//
// The header is sent with one list per salt. A list contains objects in key order, and the hash of
// each subtree whose objects were omitted. This is enough to recompute the root hash, which proves
// the listed objects. The branching bit of the inner node between two adjacent list items is called
// their joint. A node that forwards only some of the objects prunes the list in the same way. At
// each hop, an object thus costs its 20-byte GUID and a share of a few hashes, but no signature.
//
//	part, err := batch.Build(space, guids, 4)         // at the server
//	header := &wire.BatchRecord{App: …}
//	part.Commit(header)                               // then sign the header
//	lists := part.Compact()                           // the stored form, by salt
//	packed[salt] = lists[salt].Prove(indexes)         // send this and the header to a next hop
//	part, err = batch.Open(space, header, packed)     // at the next hop
//
// A single object is a batch of one: its header contains the GUID, and it needs no lists.
//
// A batch is immutable. Additional objects go into a new batch, and an object is withdrawn by a
// tombstone with a higher sequence. A new header for the same objects renews all pointers under the
// old one (see wire.BatchRecord.Name).
//
// Merkle trees usually branch by position. A trie is used here because its shape follows from the
// keys alone, so lists need not encode positions. Each salt has its own trie because the keys of
// different salts are routed along different paths. No node checks that the tries have the same
// objects, because a difference harms only the server that has signed them.
//
// Invariants:
//   - every Part proves its objects;
//   - pruning in several steps gives the same list as pruning once;
//   - Open uses time and memory proportional to the size of its input.
package batch
