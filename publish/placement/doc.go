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
// To learn when a pointer moves, read the rules in move.go and the events in on_change.go.
//
// The Placer only connects its parts. Its entry points are in on_message.go, on_change.go, own.go
// and, for anti-entropy, refresh.go. No part knows the Placer, and each uses only parts that are
// listed before it, except that the outbox reports to acks through an interface:
//
//	leases          tokens.go           issues this node's lease tokens
//	directReplicas  direct_replicas.go  holds the results of audits
//	planner         plan.go             decides where pointers and key ranges belong
//	holders         holder.go           sends digests, and limits what is unconfirmed
//	outbox          outbox.go           queues, encodes and sends pointers
//	acks            acks.go             relays acknowledgements to the server
//	mover           move.go             decides when pointers and key ranges move
//	servers         servers.go          verifies records and tokens, and tracks liveness
//	deposits        deposit.go          stores arriving pointers, in chunks
//	runStates       run_state.go        holds runs: large batches that are placed by key range
//	offers          run_offer.go        offers ranges, and supplies their objects
//	pulls           run_pull.go         fetches and releases the objects of offered ranges
//	runs            run.go              reconciles offers and pulls with a run's sources
//	handOvers       hand_over.go        transfers pointers when a node joins or this one leaves
//
// Invariants:
//   - another server's pointer expires unless a lease token renews it;
//   - a pointer received on a path is forwarded along it, unless this node is the root or the next
//     hop is the pointer's server;
//   - messages go only to neighbors, to direct replicas, and in reply to their sender.
//
// Package publish passes in the pointers of routed requests, and package node all other input. The
// Placer is the only writer of pointers.Store.
//
// The life cycle of a pointer:
//   - Besides the path, the root's two successors, the server's backups and some near nodes hold
//     copies.
//   - When the next hop changes, the new one gets the pointer, and the old one deletes it later.
//   - The neighbors of a failed server hide its pointers until its next lease token, and notify the
//     downstream holders, which rank it last.
//   - A withdrawal turns it into a tombstone. Only a higher sequence number replaces either.
//   - It is deleted when the lease or the record expires. A signature is valid for an hour, and
//     renewed every half hour.
package placement
