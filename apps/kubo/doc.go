// Package kubo publishes the content of a co-located IPFS node (Kubo). Lookups return Kubo's
// addresses, so clients fetch from Kubo and not from the daemon. The package polls Kubo's RPC API
// and never modifies Kubo. It tracks added and deleted blocks, address changes, and restarts and
// outages of Kubo.
package kubo
