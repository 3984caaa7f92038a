// Package records signs, verifies and stores the signed records by which nodes identify themselves
// (docs/protocol/README.md §4).
//
//   - Self is this node's own record, which is signed again after every change.
//   - Verifier checks the records that arrive from peers, and caches the results.
//   - Book maps node IDs to peer IDs and addresses.
//   - Certificates checks admission certificates, in overlays that require them.
//   - Store persists the node's generation and some of its neighbors across restarts.
//
// Invariants: Verifier adds a record to the Book only if the record is signed by the node that it
// describes, belongs to this network and passes the admission check. A generation is persisted
// before it is used. All caches are bounded, and all types are safe for concurrent use.
package records
