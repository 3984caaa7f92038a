// Package pointers holds two tables: the pointers that this node keeps for others (Store), and
// the objects that it serves itself (Served); JSAC §III-B, docs/protocol/objects.md §7.
//
// A Pointer says that a server has an object of an application. These are the ideas around it:
//
//	Server ── signs ──► Header of a batch of objects
//	  │                   │ arrives here in parts
//	  │                   ▼
//	  │                  BatchSlice ── proves ──► Pointer   one for each object and server
//	  │                                             │ is on branches: its Placements
//	  ▼                                      ▼
//	Branch   from or to one neighbor ◄──────────────┘
//
// A Server publishes objects in batches. It signs one Header for each batch, and renews it from
// time to time: then only the header travels. A single object is a batch of one.
//
// A BatchSlice is what arrived of a batch in one message, under one salt. It has the list that
// proves the objects. Its pointers are in groups: those of a group differ in nothing but their
// objects.
//
// A Branch is the pointers of one server that one neighbor has stored here, or that this node has
// stored there. Both ends compare a digest: the sum of one term for each pointer and header on it.
//
// A pointer is soft state. It lasts as long as an incoming branch that brought it, whose deadline
// is put off by the tokens of the server's lease. It never lasts longer than its record, counted
// from when this node received it. In the paper, pointers last until they are unpublished.
//
// A withdrawn pointer stays as a tombstone, so that a late copy does not bring it back. For the
// same reason the pointers of a server that was found dead are hidden, not removed. If only a
// neighbor calls the server dead, which may be wrong or a lie, its pointers are offered after all
// others. A later sign of life from the server ends both.
//
// Limits bound what others can make this node keep: altogether, for each server, for each object,
// and for each neighbor.
//
// Invariants, which Check verifies:
//   - each object, application and server has one pointer, which is on an incoming branch;
//   - no pointer is live whose server was found dead;
//   - the digest of a branch is the sum of the terms of what is on it;
//   - an incoming branch is not empty; an outgoing one may be, until its peer knows;
//   - slices, groups and branches know each other, and no slice or group is empty;
//   - the counters are right, and others take up no more than the limits allow;
//   - each served object is in one batch, and each scheduled batch has objects.
//
// Layer 2: imports idspace, batch, lease, mono, setting and wire. Only package placement changes
// Store, and only publish changes Served; locate and messages read.
package pointers
