// Package placement keeps pointers where lookups will find them: at every node on the paths from a
// server to the roots of its objects, and at a few nodes off these paths. Package pointers stores
// the pointers; the Placer decides where they belong, sends them there and keeps them alive.
//
// In the Tapestry paper, servers repair paths by periodically republishing everything (JSAC
// §III-B). This package uses anti-entropy instead. A branch is the set of one server's pointers
// that a node has stored at a neighbor, and both ends maintain a digest of it. Once per lease
// period, a node sends its neighbors the digests, each with a lease token that proves that the
// server is alive (package lease). Only if the digests mismatch do the two ends compare lists of
// fingerprints, and only the missing pointers are sent.
//
// A pointer travels from its server S through A to the root R as follows:
//
//	S                          A                          R
//	│ Deposit (Ask) ─────────► │ stores it, looks up the   │
//	│                          │ next hop                  │
//	│ Refresh (digest, Seq) ─► │ Deposit (Ask) ──────────► │ stores it, copies it to successors
//	│ ◄───────── RefreshReply  │ Refresh (digest, Seq) ──► │
//	│ (digests match)          │ ◄────────── RefreshReply  │
//	│                          │ ◄──────────────── Placed  │ the root has stored it
//	│ ◄──────────────── Placed │                           │
//
// RefreshReply is a hop-by-hop confirmation. A window limits the unconfirmed pointers per neighbor,
// which provides backpressure on a congested link. Placed is an end-to-end acknowledgement. Only
// deposits of batches request it; a single object travels in a routed request, to which the root
// responds (package publish).
//
// Off-path copies are never forwarded. They are stored at:
//   - the root's successors, one of which becomes the root if it dies (COPY_HEIR);
//   - backups of the server's first hops (COPY_BACKUP);
//   - direct replicas: nodes near a key at which an audit found the pointer missing (COPY_BACKUP);
//   - near nodes: low-latency neighbors of the server (COPY_NEAR).
//
// The files, by topic:
//   - placement decisions: plan.go and successors.go compute the destinations, direct_replicas.go
//     adds those found by audits, and place.go updates the placements to match;
//   - receiving: deposit.go stores pointers from neighbors and routed requests, chunks.go splits
//     large messages into chunks, and headers.go handles renewed batch headers;
//   - sending: holder.go has the per-neighbor state, pending.go the per-pointer state, send.go the
//     flow control, and pack.go the message encoding;
//   - anti-entropy: refresh.go compares digests and listings, fingerprint_index.go looks up listed
//     pointers, and full.go suppresses repairs for which the store has no capacity;
//   - acknowledgements: acks.go relays them to the server, copy_wait.go makes withdrawals wait for
//     off-path copies, and batch.go places this node's own batches;
//   - routing table changes: sweep.go moves pointers whose next hop has changed, and hand_over.go
//     transfers pointers when a node joins or this node leaves;
//   - runs, which are large batches that are placed by key range: run.go is the main loop,
//     run_plan.go and run_forward.go divide the ranges, run_offer.go and run_send.go are the
//     sending side, run_receive.go, run_pull.go and run_trim.go the receiving side, and run_own.go
//     the server's;
//   - older releases: compat_expand.go turns ranges into pointers, and compat_catalogs.go receives
//     catalogs;
//   - server liveness: tokens.go issues and verifies lease tokens, and liveness.go probes servers
//     that are in demand and hides the pointers of dead ones.
//
// Invariants:
//   - another server's pointer expires unless a lease token renews it;
//   - a pointer received on a path is forwarded along it, unless this node is the root or the next
//     hop is the pointer's server;
//   - messages go only to neighbors, to direct replicas, and in reply to their sender.
//
// Package publish passes in the pointers of routed requests, and package node all other input. The
// Placer is the only writer of pointers.Store.
package placement
