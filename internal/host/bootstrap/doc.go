// Package bootstrap finds seeds (bootstrap peers), joins an overlay through them, and rejoins when
// a node has lost all its neighbors.
//
// A seed is written as HOST or HOST:PORT, as a multiaddr with or without /p2p/ID, as a /dnsaddr
// whose TXT records list multiaddrs or further /dnsaddr names, or as the URL of a node's HTTP API.
// A missing peer ID is learned from a handshake. A seed that cannot be parsed or resolved yields an
// error that identifies it, and the remaining seeds are still returned.
//
//   - seed.go, resolve.go, http.go: parsing seeds and seed files, and resolving names.
//   - discovery.go, identify.go: collecting seeds from sources that respond at different speeds.
//   - join.go: joining an overlay, or creating one.
//   - rejoin.go: repeating the discovery, periodically and while the node is isolated.
//   - reconnect.go: reporting lost neighbors and seeds to the dial scheduler.
//   - find.go: one attempt to reach such a node.
//   - moved.go: finding the members that have taken over former addresses.
//   - errors.go, seed_state.go: explaining a failed join, or a problem with a seed, to the user.
//
// Invariants: a node creates a new overlay only if it is certain that its seeds list no other node.
// DNS results are never cached. Whatever the TXT records contain, one resolution follows at most
// maxLevels nested names, looks up at most maxSeeds names and returns at most maxSeeds addresses.
package bootstrap
