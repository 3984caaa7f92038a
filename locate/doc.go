// Package locate finds the servers of an object (JSAC §III-B, Fig. 3). It also answers other nodes'
// lookups from the pointers stored at this node.
//
// This package is a part of a node, and is not meant to be used alone. Programs import the root
// package, [github.com/tapestry-dolr/tapestry], and call Node.LocateObject.
//
// The paper routes one request toward the root. Here a lookup queries all salted roots in parallel.
// It also queries one near node in each of three RTT tiers, because nearby servers store pointers
// there too. On each path, the first node that has pointers replies with the servers nearest to the
// requester, ranked by network coordinates. The first reply often misses the nearest replica, so
// the requester waits briefly for more replies and then probes the best few servers (measure.go).
// If all members are trusted and near, a lookup queries one root first (hedge.go). A lookup for
// all servers pages through the lists of the roots (pages.go). A server in the requester's own site
// is reported without waiting for other sites (site.go). Replies omit the records that the
// requester has already (known.go).
//
// Begin with decide.go: it has what a lookup has learned, and when it answers found, absent or
// unknown. The other files collect that evidence and carry out the decisions.
//
// Malicious nodes can drop or forge routed replies, so three tasks use an iterative lookup
// (iterative.go), which queries the nodes closest to a key directly:
//   - An object lookup that finds no server falls back to it (fallback.go).
//   - A placement audit checks that this node's own pointers are stored (audit.go).
//   - A new member searches for its true ring neighbors (settle.go).
//
// Invariants: every lookup ends exactly once, no later than its deadline; the replicas in a result
// belong to the requested object and to this network, and are not withdrawn. The router may deliver
// a reply before Route returns, so loops that send queries check that their lookup is still
// running.
package locate
