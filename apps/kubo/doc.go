// Package kubo publishes the content of a co-located IPFS node (Kubo). Lookups return Kubo's
// addresses, so clients fetch from Kubo and not from the daemon. The package polls Kubo's RPC API
// and never modifies Kubo. It tracks added and deleted blocks, address changes, and restarts and
// outages of Kubo.
//
// The daemon repeats the listing every 10 s, or every 20 times its duration if that is longer. It
// notices a stopped Kubo within 5 s, and a hung one within 20 s. Lookups then omit it, but its
// announcements are kept for two minutes, so that a short outage does not repeat them.
//
// If Kubo has lost a pinned block, the daemon withdraws nothing, and may announce only the roots of
// new pins. Its status then names the block.
package kubo
