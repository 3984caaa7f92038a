// Package membership makes a node a member of an overlay, keeps it one and lets it leave
// (JSAC §III-C; Bamboo; docs/protocol/membership.md §5). It alone writes the neighbor map and the
// leaf set.
//
// # Becoming a member
//
// The root of a joining node's own ID, its surrogate, inserts the node. The joining node asks a
// seed to route a request there (join.go). The surrogate answers, lends its tables (lend.go) and
// has internal/core/multicast tell all nodes that need to know the new one. Each of these points at
// it and hands over the pointers whose root it becomes (insert.go). If many nodes join at once,
// those that the multicast reaches dial the new node (incoming_links.go). If no seed is a member,
// one of them founds the overlay (founding.go).
//
// A joining node passes on what others send it. Before it answers as root it waits until all that
// it has passed on is answered, so that two nodes are never root at once. In JSAC the surrogate
// decides when a node is a member; here the new node does. One attempt goes through these stages:
//
//	         the surrogate answers              inserted and confirmed
//	seeking ──────────────────────► inserting ─────────────────────────► draining ──► member
//	 │    ▲                          │   │
//	 │    │    the next seed         │   │ not all were told
//	 │    ├──────────────────────────┘   ▼
//	 │    ├───────────────────────── incomplete
//	 ▼    │
//	refused
//
// A node is inserted when a surrogate says so, and confirmed when its neighbors on the ring point
// at it. The surrogate of an earlier attempt counts as well, so that draining can follow any stage.
//
// # Staying a member
//
// Nobody enters a table, and nobody leaves one, because others say so. What others say only names
// candidates. Each candidate passes the gate (gate.go), where package heartbeat probes it, and only
// heartbeat's judgement removes a neighbor (tables.go).
//
//   - directory.go remembers nodes that are in no table, hearsay.go says how long their names
//     count, rank.go who is probed first, diversity.go how many nodes of one network a place may
//     hold, and slot_size.go how many neighbors a slot has.
//   - exchange.go exchanges leaf sets and rows by the clock; digests.go leaves out what the
//     receiver has; span.go keeps track of the part of the ring that this node knows fully.
//   - partition.go, self_probe.go, lost.go and merge.go find overlays that have lost each other.
//   - unreachable.go remembers nodes that live and that this one cannot reach; stall.go handles a
//     node that did not run for a while.
//   - client.go is for nodes that others cannot dial: they have two routers instead of tables.
//
// No message is sent because a table has changed. The exceptions are joining, leaving, and one
// question about a slot that has just emptied, which is limited in rate. The simulator can set
// Reactive to show what the opposite costs.
//
// # Leaving
//
// A node withdraws what it has published, hands its pointers to their heirs, and tells everybody
// linked who may replace it (leave.go).
//
// # Invariants
//
// Heartbeat knows what each node in a table is used for (toldUses). At most Config.Probes
// candidates are at the gate at once. Everything learned from peers is bounded.
//
// Layer 5: imports routing and below; node alone imports it.
package membership
