// Package membership implements joining an overlay, maintaining the routing tables, and leaving
// (JSAC §III-C; Bamboo; docs/protocol/membership.md §5). It is the only writer of the neighbor map
// and the leaf set, together called "the tables".
//
// Member connects parts that own their state and do not know it (member.go), and passes each event
// to them (dispatch.go).
//
// # Joining
//
// A joining node, the joiner, is inserted by its surrogate: the current root of the joiner's ID.
// The joiner routes a request to the surrogate through a seed (join.go). The surrogate replies,
// transfers its tables (table_transfer.go), and announces the joiner by multicast to all nodes that
// need to know it. Each recipient adds the joiner to its tables and hands over the pointers that
// the joiner is now root for (insert.go). During concurrent joins, the joiner waits for these nodes
// to dial it (incoming_links.go). If no seed is a member yet, one node founds the overlay
// (founding.go).
//
// join.go lists the joiner's steps in order. join_seeds.go has the retries, slow_join.go the joins
// on slow links, and position_check.go the check that follows a join.
//
// # Table maintenance
//
// Second-hand information never adds a node to the tables or removes one; it only suggests
// candidates. A candidate is admitted after it responds to a probe (probe_queue.go), and a neighbor
// is removed when the failure detector, package heartbeat, reports it down (maintenance.go).
//
//   - tables.go adds and removes neighbors, and announces the changes.
//   - directory.go caches node records, and second_hand.go expires reports from peers.
//   - rank.go orders the candidates, diversity.go limits the entries per IP network, and
//     slot_size.go adapts the slot capacity to churn.
//   - explore.go measures non-neighbors to find closer ones.
//   - sampled_peers.go keeps one random peer per slot, as a defense against malicious neighbors.
//   - exchange.go periodically exchanges leaf sets and rows, and digests.go omits unchanged lists.
//   - span.go tracks the arc of the ring in which this node knows every node.
//   - partition.go, self_probe.go, lost.go and merge.go detect and heal partitions.
//   - unreachable.go tracks live nodes that this node cannot reach directly.
//   - stall.go recovers from a pause of this node's process.
//   - root_doubts.go keeps a stalled or isolated node from answering as root.
//   - client.go implements clients, which cannot be dialed and use two routers instead of tables.
//
// Maintenance is periodic: a table change triggers no messages, so failures add no load. The
// exceptions are joining, leaving, and one rate-limited row request when a slot becomes empty. For
// comparison, the simulator can select Reactive recovery.
//
// # Leaving
//
// A leaving node withdraws its objects, hands its pointers to its successors, and sends every
// linked peer a list of replacements (leave.go).
//
// # Invariants
//
// Heartbeat knows the link use of every table entry (reportedUses). At most twice
// Config.Probes candidates are probed concurrently. All state learned from peers is bounded.
package membership
