// Package tapestry is a decentralized object location and routing overlay for libp2p.
//
// A node that has a copy of an object publishes it. Given only the object's identifier, any other
// node can then locate the nearest copy or route a message to it. There is no coordinator: each
// node keeps links to a limited number of others ([DefaultMaxLinks]) and is responsible for part of
// the identifier space, and the overlay repairs itself when nodes fail.
//
// The overlay has three calls:
//
//   - [Node.PublishObject] announces that this node has a copy of an object.
//   - [Node.RouteToObject] sends a message to the nearest copy that works, and returns the reply.
//   - [Node.RouteToNode] sends one to a node by its ID.
//
// [Open] starts a node, [Node.Invite] returns the token with which others join, and [Node.Close]
// stops it. [GUIDFromBytes] names an object, and [Node.Handle] registers the receiver of messages.
//
// For HTTP, gRPC or TCP by name, pass the node to [github.com/tapestry-dolr/tapestry/service].
//
// # Quick start
//
// Join an overlay, then publish and locate. The first node sets Config.Create instead of a token.
//
//	node, err := tapestry.Open(ctx, tapestry.Config{Dir: "state", Token: os.Getenv("TAPESTRY_JOIN")})
//	defer node.Close()
//
//	guid := tapestry.GUIDFromBytes([]byte("report.pdf"))
//	err = node.PublishObject(ctx, guid, "files")
//	for replica, err := range node.LocateObject(ctx, guid, "files") {
//		fmt.Println(replica.ID, replica.RTT, err)
//	}
//
// # API overview
//
//   - With a libp2p host of your own: [HostOptions], [New] and [Node.Join].
//   - Objects: [Node.PublishObject], [Node.UnpublishObject] and [Node.LocateObject]. In bulk:
//     [Node.PublishObjects] and [Node.UnpublishObjects].
//   - Request and reply: [Node.RouteToObject] reaches the nearest server of an object,
//     [Node.RouteToNode] a given node, and [Node.Query] the node responsible for a key.
//     [Node.Handle] registers the receiver.
//   - Routing by key: [Node.Responsibility] says which keys are this node's, and a [Forwarder] sees
//     messages on their way.
//   - Large transfers: [Node.OpenStream] opens a direct stream to a nearby server.
//   - One to many: [Node.Multicast] reaches all nodes, and [Node.RouteToAll] all servers of an
//     object. [Node.Gather] and [Node.Nodes] query all nodes and aggregate the replies.
//   - Shared state: [Node.MergeValue] is eventually consistent (a CRDT); [Node.Register] is
//     linearizable and supports leader election.
//   - libp2p and IPFS: [NewRouting] replaces kad-dht, and [Node.Routing] adapts any
//     node. [Node.PublishFor] and [Node.Delegate] publish for providers that are not nodes.
//   - Private overlays: after [Node.LockOverlay], tokens from [Node.NewInvitation] expire, and
//     [Node.Remove] removes a host.
//   - Diagnostics: [Node.Status], [Node.Explain], [Node.Published], [WithTracerProvider], and
//     events such as [EvtReady].
//   - Shutdown: [Node.Shutdown], or its steps [Node.Drain], [Node.Leave] and [Node.Close].
//
// # Objects
//
// An object is identified by a [GUID] and an [AppID]; the same GUID under two AppIDs denotes two
// objects. A node that publishes an object is one of its servers. Publishing transfers no data: it
// stores pointers to the server on the paths to the object's roots, the few nodes responsible for
// its GUID.
//
// A node keeps its pointers alive until it withdraws the object, leaves or closes. With
// Config.Dir or [WithDatastore], it also republishes its objects after a restart or crash.
//
// # Found, absent or unknown
//
// A lookup has one of three results:
//
//   - It yields servers.
//   - It fails with [ErrNotFound]: the roots agree that the object has no server. If the last
//     server became unresponsive, the error is also a [*SilentError].
//   - It fails with [ErrUnknown]: the roots could not be reached, or this node may be cut off from
//     the rest of the overlay (docs/library/calls.md#absent-or-unknown). The object may or may not
//     exist.
//
// A lookup with [Within] asks only nearby nodes, and fails with [ErrNotNearby] instead.
//
// # Messages
//
// RouteToObject and RouteToNode deliver a message at most once. If the sender cannot tell whether
// the message arrived, the error is [ErrMaybeDelivered]; it is safe to retry only if the message is
// idempotent. Payloads and replies are limited to [MaxPayload] bytes.
//
// # Hosts behind NAT
//
// A node whose host cannot be dialed detects this and participates as a client; see [Mode]. A
// client can use the whole API, but forwards no traffic for others, and is reached through two
// members that act as its routers.
//
// # Contexts and timeouts
//
// If a context has no deadline, most calls time out after [DefaultTimeout]. The exceptions include
// WaitReady, which has no timeout, and the bulk calls, which time out per object or batch. A
// call that times out fails with an error that matches [context.DeadlineExceeded]. A
// canceled call returns immediately and cancels the handler of its message, but requests already in
// flight may still take effect.
//
// # Shutdown
//
// [Node.Shutdown] lets running requests finish, hands over the data that the node stores for
// others, spares its neighbors from detecting a failure, and closes the node. When Close returns,
// all goroutines and handlers of the node have finished. A failed [New] also leaves nothing
// running.
//
// # Compatibility
//
// Programs that follow the manual of release 0.11.0 keep working, apart from the upgrade steps in
// CHANGELOG.md, and their nodes share an overlay with this release. The data of all releases opens.
// Nodes speak the libp2p protocol /tapestry/NETWORK/1.0.0, and docs/protocol/README.md specifies
// how they negotiate versions and features. The JSON encoding of [Status] only gains fields.
//
// # Source tree
//
// The directories neighbormap, leafset, surrogate, routing, heartbeat, publish and locate hold the
// algorithm, on protocol. internal runs it, and this package imports only those and admission; it
// begins in node.go. apps, and the command in cmd, are built on it. The algorithm, protocol and
// apps are importable only because Go requires it, and their names may change in any release.
package tapestry
