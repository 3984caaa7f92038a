// Package pointers implements two tables: Store holds the pointers that are stored at this node,
// and Served holds the objects that this node publishes (JSAC §III-B, docs/protocol/objects.md §7).
//
// A Pointer records that a server has an object of an application. The types relate as follows:
//
//	Server ── signs ──► Header of a batch of objects
//	  │                   │ arrives in parts
//	  │                   ▼
//	  │                  BatchSlice ── proves ──► Pointer   one per object and server
//	  │                                             │
//	  ▼                                             │ Placement
//	Branch   from or to one neighbor ◄──────────────┘
//
// A Server publishes objects in batches and signs one Header per batch. It periodically renews the
// header, which does not resend the objects. A single object is a batch of one.
//
// A BatchSlice is the part of a batch that arrived in one message, under one salt, with the proof
// that its objects belong to the batch. To save memory, pointers of a slice that differ only in
// their GUID share a group.
//
// A Branch is the set of one server's pointers that a neighbor has stored at this node, or that
// this node has stored at a neighbor. Both ends compare its digest, which is the sum of one hash
// (a term) for each pointer and renewable header on the branch.
//
// A Run is a large batch, which has no Pointer per object. Its branches carry Sources, the key
// ranges that neighbors offer, and its Slices hold the objects of those ranges.
//
// Pointers are soft state, whereas in the paper they last until they are unpublished. A pointer
// lives as long as it is on an incoming branch, whose deadline the server's lease tokens extend. It
// never outlives its record, whose remaining lifetime is counted from the time of receipt.
//
// A withdrawn pointer is kept as a tombstone, so that a delayed copy cannot restore it. For the
// same reason, the pointers of a server that this node finds dead are hidden instead of deleted. A
// neighbor's death report may be mistaken or malicious, so it only ranks the server last in
// lookups. Later evidence that the server is alive reverses both.
//
// Limits bound the state that other nodes can make this node keep: in total, per server, per object
// and per neighbor.
//
// A Store owns the table of pointers. The rest of its state is in parts:
//
//	BatchTable    the headers and slices of batches, and their expiry
//	quota         the capacity in use, and what the limits admit
//	serverTable   the servers; uses quota
//	BranchTable   the branches and their deadlines; uses quota and serverTable
//	RunTable      the runs; uses quota, serverTable and BranchTable
//	Transfers     the pointers that are on their way to this node
//
// Invariants, verified by Store.Check and Served.Check:
//   - there is at most one pointer per key and server, and it is on an incoming branch;
//   - a server that was found dead has no live pointers;
//   - a branch's digest is the sum of the terms of its pointers and headers;
//   - an incoming branch is never empty; an outgoing one may be, until its peer is notified;
//   - slices, groups and branches refer to each other consistently, and no slice or group is empty;
//   - the counters are correct, and other servers' pointers are within the limits;
//   - each served object is in exactly one batch, and no scheduled batch is empty.
//
// Only package placement modifies a Store, and only package publish modifies Served.
//
// Runs have terms of their own. An offer is a range of a run that a neighbor should hold. That
// neighbor records it as a source, and the slice is its objects. A segment is the server's list of
// a run's objects, with those that it has removed since.
package pointers
