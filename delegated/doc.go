// Package delegated serves an overlay over HTTP to programs that are not its nodes: browsers,
// content stores, and all that know the Delegated Routing V1 API of IPFS.
//
//	handler, err := delegated.New(node, delegated.Config{})
//	server := delegated.NewServer(handler)
//	err = server.ListenAndServe()
//
// boxo's own server answers Delegated Routing V1, so clients see what they are used to:
//
//	GET /routing/v1/providers/{cid}
//	GET /routing/v1/peers/{peer-id}
//	GET /routing/v1/dht/closest/peers/{key}
//
// Providers are listed nearest first, as seen from this node. That is the client's order only if
// the client is near the node. The field tapestry of each record has the provider's round trip time
// and zone, and when it expires without renewal. Answers may be cached until the leases of
// their servers end, and no longer.
//
// A second API tells where objects are. Clients that have the token can also publish objects on
// behalf of this node, and withdraw them:
//
//	GET  /tapestry/v1/objects/{object}
//	POST /tapestry/v1/objects/locate
//	POST /tapestry/v1/objects
//	POST /tapestry/v1/objects/withdraw
//
// If the node has a datastore, HTTP servers beside it can register under /tapestry/v1/stores, and
// announce their objects. Lookups then return their URLs while they pass a health check, and
// GET /tapestry/v1/nearest/{object} redirects to the nearest. /tapestry/v1/paths/{app}/ is a base
// URL that does the same for paths. docs/guides/stores.md is the guide.
//
// GET /tapestry/v1/node names the node, so that others can join by it (Seeds). /healthz and /readyz
// are health checks.
//
// The request limits work as follows:
//   - A client may send a burst of four times its rate. Requests with the token have separate
//     capacity.
//   - An announcement (PUT below /routing/v1) waits up to 10 s for its turn, and can use only half
//     of that burst, so that the rest remains for lookups.
//   - A client that sends wrong tokens faster than that rate is briefly refused even with the right
//     one.
//   - Without the token, four batch lookups run at once, and each object counts as a request.
//   - Requests with a body get half of the concurrent requests. Bodies over 64 KiB share 8 MiB.
//
// In a private overlay, /healthz and /readyz are exempt from the check of web pages and host names.
//
// A program lists the pages and names to allow in Config.Hosts, and sets Config.Private if only a
// swarm key makes its overlay private.
package delegated
