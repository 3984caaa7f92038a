// Package cache runs boxo's provider system and Bitswap for a virtual week, over tapestry and over
// kad-dht. Its test has the build tag long.
package cache
