// Package guests publishes content on behalf of delegated providers, called guests: peers such as
// Kubo that provide content but are not overlay nodes (docs/protocol/extensions.md §7.8).
//
// A guest signs a [Record] (GuestWord on the wire) with its addresses and a validity period. There
// are two kinds:
//
//   - A provider record lists the guest's content. It is the IPIP-526 payload that Kubo's custom
//     routers send. The [Store] holds these records.
//   - A delegation lists no content, but authorizes one node to list it. See [Delegation].
//
// The [Service] publishes the guests' objects under this node's ID. A requester that finds such a
// pointer queries the node for the guests' records, and verifies them itself.
//
// Invariants: every stored record was signed by its guest, and is not returned for an object after
// it expires. The Store stays within its limits on objects and bytes, and each guest within its
// quota. With a datastore, the Store survives a restart.
package guests
