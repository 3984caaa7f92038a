// Package placement keeps pointers where lookups find them: at every node on the paths from a
// server to the roots of its objects, and at some nodes beside these paths. Package pointers
// stores them; the Placer decides where they belong, sends them there and keeps them alive.
//
// The paper has servers publish everything again periodically, which is what repairs paths (JSAC
// §III-B). Here nothing is sent twice that arrived. The pointers of one server that one neighbor
// has stored at another are a branch, and both ends keep a digest of it. Each period a node tells
// its neighbors the digests, with a token that shows that the server lives (internal/core/lease).
// Only where digests differ do the two compare lists, and only what is missing travels.
//
// This is how a pointer travels from its server S over A to the root R, and how it is confirmed:
//
//	S                          A                          R
//	│ Deposit (Ask) ─────────► │ stores it, looks up the   │
//	│                          │ next hop                  │
//	│ Refresh (digest, Seq) ─► │ Deposit (Ask) ──────────► │ stores it; sends copies to its heirs
//	│ ◄───────── RefreshReply  │ Refresh (digest, Seq) ──► │
//	│ (nothing differs)        │ ◄────────── RefreshReply  │
//	│                          │ ◄──────────────── Placed  │ the root has it
//	│ ◄──────────────── Placed │                           │
//
// The RefreshReply confirms one link: the neighbor has what it was sent. Until it comes, only a
// window of pointers is sent to that neighbor, so that a full link is not filled further. The
// Placed message confirms the whole path. Only the deposits of batches ask for it: a single object
// travels in a routed request, which the root answers (package publish).
//
// The parts of the machine:
//   - where pointers belong: plan.go decides it, spread.go changes placements accordingly;
//   - receiving: deposit.go takes in what neighbors and routed requests bring, portions.go a little
//     at a time, headers.go the renewed headers of batches;
//   - sending: holder.go is what is known of each neighbor that stores pointers for this node,
//     pending.go a pointer on its way there, send.go the window, pack.go the messages;
//   - comparing: refresh.go compares digests and lists, print_index.go finds listed pointers;
//   - confirming whole paths: acks.go passes acknowledgements back, copy_wait.go has withdrawals
//     wait for the copies beside the paths, batch.go places this node's own batches;
//   - changes of the tables: sweep.go moves pointers whose next hop changed, hand_over.go brings
//     pointers to a node that joins, or to the heirs of this node when it leaves;
//   - signs of life: tokens.go has the tokens of this node and of others, liveness.go asks servers
//     that are looked for whether they live, and hides the pointers of dead ones.
//
// Besides the copies on paths there are some at the root's heirs, one of which becomes the root
// when it dies, at backups of a server's first hops, and at nodes near the server. Nobody passes
// these copies on.
//
// Invariants: a pointer of another server runs out unless a token speaks for it; every pointer that
// has come along a path has gone on along it, or this node is its root, or the next hop is its
// server; nothing is sent to a node that is no neighbor and did not ask for it.
//
// Layer 4: imports surrogate, links, pointers and lease. Publish hands it what routed requests
// bring, and node the rest. It is the only writer of pointers.Store.
package placement
