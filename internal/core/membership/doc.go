// Package membership implements joining an overlay, maintaining the routing tables, and leaving
// (JSAC §III-C; Bamboo; docs/protocol/membership.md §5). It is the only writer of the neighbor map
// and the leaf set, together called "the tables".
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
// A joiner forwards the requests that it receives. It answers as root only after all forwarded
// requests have been answered, so a key never has two roots at the same time. Unlike in JSAC, the
// joiner rather than the surrogate decides when it is a member. A join attempt has these stages:
//
//	           surrogate replies                inserted and confirmed
//	seeking ──────────────────────► inserting ─────────────────────────► draining ──► member
//	 │    ▲                          │   │
//	 │    │    try the next seed     │   │ multicast missed nodes
//	 │    ├──────────────────────────┘   ▼
//	 │    ├───────────────────────── incomplete
//	 ▼    │
//	refused
//
// A joiner is inserted when a surrogate reports that the multicast succeeded, and confirmed when
// its ring neighbors have added it to their tables. A report from the surrogate of an earlier
// attempt is also accepted, so draining can follow any stage.
//
// # Table maintenance
//
// Second-hand information never adds a node to the tables or removes one; it only suggests
// candidates. A candidate is admitted after it responds to a probe (probe_queue.go), and a neighbor
// is removed when the failure detector, package heartbeat, reports it down (tables.go).
//
//   - directory.go caches node records, and second_hand.go expires reports from peers.
//   - rank.go orders the candidates, diversity.go limits the entries per IP network, and
//     slot_size.go adapts the slot capacity to churn.
//   - sampled_peers.go keeps one random peer per slot, as a defense against malicious neighbors.
//   - exchange.go periodically exchanges leaf sets and rows, and digests.go omits unchanged lists.
//   - span.go tracks the arc of the ring in which this node knows every node.
//   - partition.go, self_probe.go, lost.go and merge.go detect and heal partitions.
//   - unreachable.go tracks live nodes that this node cannot reach directly.
//   - stall.go recovers from a pause of this node's process.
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
