// Package kademlia models Kademlia as libp2p runs it: iterative lookups with ten concurrent RPCs,
// buckets of twenty, and provider records on the twenty nodes nearest to a key. The metric and the
// buckets come from P. Maymounkov, D. Mazières, "Kademlia" (IPTPS 2002, docs/measurements/papers.md
// [10]). Everything else comes from go-libp2p-kad-dht v0.42 with its defaults: query.go (when a
// lookup ends, and the follow-up), routing.go (provide, find providers), rtrefresh (refresh and
// liveness), and go-libp2p's connection manager.
//
// The model departs from these in three points. Every node is a server, and enters a bucket without
// a check query. A response that arrives after its query has ended still counts as proof of
// liveness. A response lists at most twenty providers.
package kademlia
