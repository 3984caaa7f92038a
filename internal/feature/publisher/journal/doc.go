// Package journal is a write-ahead record of the objects that a node publishes. Each change is
// persisted before it is sent to the overlay, so a restart neither loses an object nor revives a
// withdrawn one (docs/design/pointers.md#the-journal).
//
// The [Journal] has one record per object, or one segment for a large batch. A caller locks the
// record, changes it, and submits its request to the core before unlocking, so the journal and the
// core see the changes to an object in the same order. Concurrent changes to different objects
// share a commit.
//
// The datastore keys are below /tapestry/NETWORK/NODE/published:
//
//	version            the format version: "1", or "2" once there is a segment
//	objects/GUID/APP   one record, with APP in base32. The value is a state byte and the CRC-32C
//	                   of the key (from /objects on) and that byte. The state is 'p' for
//	                   published, or 'w' for a withdrawal that the roots have not acknowledged.
//	removals/ID        a batch that is being withdrawn: the length of its application, the
//	                   application, the GUIDs, and a CRC-32C
//	lists/ID           the objects of a segment (batch.CompactList.AppendWhole) and a CRC-32C
//	segments/ID        the length of its application, the application, the bitmap of its removed
//	                   objects, and a CRC-32C
//	roots/ID           a cache of its root hashes, one per salt, and a CRC-32C
//	deadlines/N        page N of the log of deadlines: GUIDs, each followed by its deadline in four
//	                   bytes, and a CRC-32C
//	orders/N           page N of the log of orders: like deadlines/N, with the state that each
//	                   object has yet to reach, or 0
//	tally              the count and checksum of the records and segments, and the keys being
//	                   written
//
// Invariants: an object whose publish was acknowledged stays recorded until its withdrawal is
// requested, or its deadline passes. A deadline is recorded before its object.
// A withdrawal is recorded before it is sent.
package journal
