// Package p2ptest creates libp2p hosts for tests. Net is a simulated network for tests inside a
// synctest bubble. Loopback starts TCP hosts on 127.0.0.1 for tests outside one.
//
// A Net has a latency for each pair of hosts, firewalls, one-way partitions and crashes. By default
// its hosts use the in-memory transport of package memnet. With Config.QUIC they run real QUIC and
// TLS over simulated packets, which can also be lost or rate-limited; everything above the
// net.PacketConn is then the code that users run. Setting the environment variable
// TAPESTRY_TEST_QUIC selects QUIC for every test.
//
// Keys and packet loss follow from a seed, but goroutine scheduling does not, so two runs are
// similar and not identical.
//
// Only tests may import it.
//
// The default is in memory because real QUIC and TLS take several times the CPU time. The
// conformance tests show that both behave alike. Packet loss and bandwidth limits imply
// Config.QUIC.
//
// Tests with hosts run on at least two threads. Only the race detector gets one for bubbles,
// because it crashes otherwise (.ci/long).
package p2ptest
