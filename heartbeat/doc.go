// Package heartbeat is the failure detector: the fault detection and latency measurement of the
// Tapestry paper's neighbor link layer (JSAC §IV-A; docs/measurements/papers.md;
// docs/protocol/membership.md §5.1). Its Monitor sends beacons to this node's neighbors to detect
// their failure, measure round-trip times (RTTs) and renew this node's backpointers at them. It
// also responds to the beacons of peers and probes candidates for the routing tables. It is the
// only writer of the link table (neighbormap/links).
//
// Begin with series.go, which sends the beacons; on_beacon.go answers them. The tables are repaired
// after a failure in heartbeat/membership/maintenance.go.
//
// Below it, package membership joins, gossips and leaves. Both import only routing, surrogate,
// neighbormap, leafset and protocol.
//
// This package is a part of a node, and is not meant to be used alone. Programs import the root
// package, [github.com/tapestry-dolr/tapestry].
//
// A neighbor that misses an acknowledgement becomes a suspect, and routing avoids it immediately.
// It is declared dead only after DeathProbes further unanswered beacons, sent at least ProbeSpacing
// apart. Such a sequence of beacons is called a series (series.go).
//
//   - A series starts with a routine beacon, or earlier if the connection closes or a peer reports
//     the neighbor dead (hints.go). Such a report shortens the series but never replaces it
//     (confirm.go).
//   - A neighbor that routing correctness depends on is declared dead only if indirect probes fail
//     too (indirect.go, docs/design/failures.md#indirect-probes).
//   - A node that suspects several neighbors in quick succession alerts the rest (alarm.go).
//   - A link that is only slow gets more time, and no repeated beacons (transport.go).
//   - A node that is slow itself lengthens its timeouts, as in Lifeguard (health.go).
//   - The beacon period adapts to the failure rate, and other traffic substitutes for beacons
//     (tune.go, docs/design/failures.md#beacons). A new node starts from its neighbors'
//     periods (newcomer.go).
//   - A node whose process stalled detects the stall and contacts its neighbors before they drop it
//     (stall.go, docs/design/failures.md#stalled-nodes).
//
// Unlike in JSAC, every beacon states what its sender uses the link for, so that a node at its link
// limit can refuse the least useful links (docs/design/membership.md#the-link-limit).
//
// Invariants: every series ends in Up, Down or a Verdict (a probe result); the number of links
// never exceeds the limit.
//
// [github.com/tapestry-dolr/tapestry.EvtNeighborSuspected] has an example in a running overlay:
// ExampleEvtNeighborSuspected, in example_protocols_test.go.
package heartbeat
