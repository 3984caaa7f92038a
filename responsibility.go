package tapestry

import "github.com/tapestry-dolr/tapestry/internal/p2p"

// A Responsibility says which keys a node was the root of at one moment, as far as it knew. The
// root of a key is the node that [Node.Query] reaches. It is the replicaSet and the update of the
// Common API; see "Routing by key" in docs/library/features.md.
//
// Responsibility is no lock: while nodes join, fail or are cut off, several may claim one key, or
// none. [Register.Lead] elects a single leader.
//
// A Responsibility comes from [Node.Responsibility], never changes, and is safe for concurrent use.
//
// To keep data on the nodes of its replica set:
//   - Copy a new value to its replica set before you acknowledge it. Retry a send that fails,
//     because a node that is still joining may refuse it.
//   - When Changed fires, send each key to the nodes that are new in its set, or whose Generation
//     differs. Those have restarted, and may have lost their data.
//   - Delete your copy only when you are no longer in the set, and the others have it.
//   - Before Shutdown, stop accepting writes, and send each key to a set that is larger by one. The
//     extra node must keep its copy, although it is not in the set until the leaving node has gone.
type Responsibility struct{ keys *p2p.Keys }

// Responsibility returns the node's current responsibility for keys. Neither it nor the methods of
// its result send anything or wait for the node, so a [Forwarder] may call them.
func (n *Node) Responsibility() Responsibility { return Responsibility{overlayOf(n).P2P.Keys()} }

// IsRoot reports whether the node is the root of key. It is false for a client, and for a node that
// has not joined, is leaving or has stopped.
func (r Responsibility) IsRoot(key ID) bool { return r.keys.IsRoot(key) }

// ReplicaSet returns up to count nodes: the root of key, and then those that would take over one
// after the other. It is empty for a client, and for a node that has not joined or has stopped.
//
// A node knows all members whose IDs are near its own, but only some of the others. So use the
// result for keys that the node holds or has just held, and for a count of up to about eight.
//
// The root is not the next ID on the ring, so neither Status.LeafSet nor the result of
// [Routing.GetClosestPeers] is a replica set.
func (r Responsibility) ReplicaSet(key ID, count int) []ID { return r.keys.Closest(key, count) }

// Generation returns a number that changes whenever another node of a replica set restarts. A quick
// restart changes no set, but the node may have lost what it had. The result is 0 for this node,
// and for one that it does not know.
func (r Responsibility) Generation(node ID) uint64 { return r.keys.Generation(node) }

// Changed returns a channel that is closed as soon as the results of r may be out of date. Call
// [Node.Responsibility] again then. Changes in between coalesce, and none is lost. Once the node
// has stopped, nothing changes any more, so wait for a context too.
func (r Responsibility) Changed() <-chan struct{} { return r.keys.Changed() }
