// Package chord models Chord: I. Stoica et al., "Chord" (ToN 11(1), 2003,
// docs/measurements/papers.md [9]). It has recursive lookups, successor lists, and periodic
// stabilization as in its section IV-E. Fingers are chosen by proximity: the nearest of the first
// sixteen nodes in the finger's interval. That is PNS(16) of F. Dabek et al., "Designing a DHT for
// Low Latency and High Throughput" (NSDI 2004).
//
// Pointers are replicated like the blocks of that paper's DHash: on the key's successor and the
// three nodes after it. The republish interval and the pointer TTL are the same as in this overlay.
//
// The model departs from the papers in three points. Each hop of a lookup is acknowledged, and
// another node is tried after a timeout of a few RTTs. (The paper's 500 ms are less than some RTTs
// here.) The reply returns along the request's path, because a direct reply would need a new
// connection. And only four of a finger's sixteen candidates are measured in each round.
package chord
