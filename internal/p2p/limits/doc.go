// Package limits bounds the resources that the overlay and its peers may use on a libp2p host.
//
//   - host.go: libp2p options that size a host for a given number of links.
//   - resources.go: the resource manager, and names and counts of the limits that were exceeded.
//   - connmgr.go: priorities that keep the connection manager from trimming overlay links.
//   - peers.go: per-peer rate limits and temporary bans.
package limits
