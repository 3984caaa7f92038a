// Package bench compares tapestry with go-libp2p-kad-dht. Each system in turn runs on real libp2p
// hosts with QUIC, on a simulated network in virtual time, with the same delays, objects, servers
// and queries. The results are in docs/measurements/performance.md.
//
//	make compare HOSTS=250 SEED=1
package bench
