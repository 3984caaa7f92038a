// Package heartbeat watches the neighbors that this node uses. The Monitor sends them beacons,
// which measure round trips, renew this node's backpointers there and find out which neighbors
// have died (JSAC §IV-A; docs/protocol/membership.md §5.1). It also answers the beacons of others,
// and probes candidates for membership's gate. It alone writes internal/core/links.
//
// A neighbor that misses an acknowledgement is a suspect, and routes avoid it at once. It is dead
// only after a series of beacons without an answer, DeathProbes after the first and at least
// ProbeSpacing apart (series.go).
//
//   - A series begins with a routine beacon, or sooner when a connection closes or another node
//     says that the neighbor is dead (hints.go). Hearsay alone makes no node dead, but it shortens
//     the series (confirm.go).
//   - A neighbor that this node must not miss is given up only when others cannot reach it either
//     (indirect.go, docs/adr/0015-links-are-not-transitive.md).
//   - When several neighbors go silent at once, the others are told (alarm.go).
//   - A node that is slow itself waits longer for others (health.go).
//   - The period of beacons follows the rate at which neighbors die, and other traffic takes the
//     place of a beacon (tune.go, docs/adr/0009-beacons-tune-themselves.md). A new node goes by
//     what its neighbors say (newcomer.go).
//   - A node that did not run for a while notices that, and asks its neighbors before they have
//     forgotten it (awake.go, docs/adr/0013-a-node-that-did-not-run.md).
//
// Departure from JSAC: every beacon says what its sender uses the link for, so that a node with
// too many links can refuse the least useful ones (docs/adr/0006-links-have-uses.md).
//
// Invariants: every series ends in Up, Down or a Verdict; no link is opened beyond the cap.
//
// Layer 5: imports links and below; package node alone imports it.
package heartbeat
