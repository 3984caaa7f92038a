// Package transfer downloads objects from several servers at once, and verifies them chunk by
// chunk. An object's GUID must be the start of the SHA-256 of its bytes.
//
// A server sends each chunk with the state of SHA-256 before it. The last chunk must lead from its
// state to the GUID, which proves the chunk, that state and the object's size. Each earlier chunk
// must lead to the state after it. A [Download] therefore proceeds from the end of an object to its
// start: it needs no list of hashes, a lying server is caught at its first wrong chunk, and a
// [Checkpoint] of 48 bytes suffices to resume.
//
// Sources are judged by their measured rates, which a [History] carries from one download to the
// next. With a [Crowd], hosts that download at the same time serve each other.
//
// A [Forward] download proceeds from the start instead, so that an object can be used and passed on
// while it arrives. It needs one honest server, or an origin, to catch a lie early.
//
// To serve a store of your own, implement [Store] and register a [Server] for [App]. The wire
// format is in docs/protocol/transfer.md.
package transfer
