// Package bootstrap finds seeds (bootstrap peers), joins an overlay through them, and rejoins when
// a node has lost all its neighbors.
//
// A seed is written as a multiaddr that ends in /p2p/ID, or as a /dnsaddr whose TXT records list
// such multiaddrs or further /dnsaddr names. Other DNS addresses are resolved by the host when it
// dials. A seed that cannot be parsed or resolved yields an error that identifies it, and the
// remaining seeds are still returned.
//
//   - file.go, resolve.go: parsing seeds and seed files, and resolving /dnsaddr names.
//   - discovery.go: collecting seeds from sources that respond at different speeds.
//   - join.go: joining an overlay, or creating one.
//   - rejoin.go: recovery from isolation, and periodic refresh of seeds and saved neighbors.
//   - errors.go: explaining a failed join to the user.
//
// Invariants: a node creates a new overlay only if it is certain that its seeds list no other node.
// DNS results are never cached. Whatever the TXT records contain, one resolution follows at most
// maxLevels nested names, looks up at most maxSeeds names and returns at most maxSeeds addresses.
//
// Layer 7: it imports types of the core and packages input, job and records. It controls the node
// through the Node interface.
package bootstrap
