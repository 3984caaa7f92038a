// Package catalogs replicates a server's catalog to all members of a small overlay
// (docs/protocol/catalogs.md, docs/adr/0057-catalogs.md).
//
// A server runs one feed per member. A feed compares a snapshot of the catalog with what it has
// sent, and sends the difference as an update: one request and one reply on a stream of its own.
// Feeds keep no state that a restart could lose. After any failure, a feed begins a new session, in
// which it lists the headers of all segments and the member asks for the lists that it lacks.
//
//	server                                  member
//	│ update: headers, bitmaps ───────────► │ updates the segments that it has
//	│ ◄───────────────────── reply: missing │
//	│ update: lists ──────────────────────► │ verifies them, outside the event loop
//	│ update: nothing, every 30 s ────────► │ keeps the catalog active
//
// The core stores the catalogs and answers lookups from them. Package publisher decides which
// objects go into the catalog, and moves them out when the overlay is no longer small.
package catalogs
