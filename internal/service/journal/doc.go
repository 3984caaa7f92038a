// Package journal writes down what a node publishes, before the overlay is told. So a restart loses
// no object, and brings no withdrawn one back (docs/adr/0018-record-before-publishing.md).
//
// The Journal has one record for each object. Callers Lock an object, change its record, and send
// the request to the node's core before they unlock it. So the journal and the core see the calls
// for one object in the same order. Writes of different objects share a commit.
//
// In the datastore everything is below /tapestry/NETWORK/NODE/published:
//
//	version                 the format, "1"
//	objects/GUID/APP        APP in base32. The value is a letter, and the CRC-32C of the letter
//	                        and the key from objects on. The letter is 'p' for published, and
//	                        'w' for withdrawn but not yet known to the roots
//	tally                   how many records there are, a hash of all, and which of them were
//	                        being written
//
// Invariants: an object whose publish was acknowledged stays recorded until a withdrawal is asked
// for. Its record says that it is withdrawn before the withdrawal is sent.
//
// It is in layer 7: the root package imports it.
package journal
