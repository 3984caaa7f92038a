// Package bootstrap parses seeds (bootstrap peers), and resolves them to addresses.
//
// A seed is written as HOST or HOST:PORT, as a multiaddr with or without /p2p/ID, as a /dnsaddr
// whose TXT records list multiaddrs or further /dnsaddr names, or as the URL of a node's HTTP API.
// A seed that cannot be parsed or resolved yields an error that identifies it, and the remaining
// seeds are still returned.
//
// Invariants: DNS results are never cached. Whatever the TXT records contain, one resolution
// follows at most maxLevels nested names, looks up at most maxSeeds names and returns at most
// maxSeeds addresses.
package bootstrap
