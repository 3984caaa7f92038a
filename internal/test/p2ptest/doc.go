// Package p2ptest makes libp2p hosts for tests. Net has real QUIC hosts on a simulated packet
// network, for tests inside a synctest bubble. Loopback has TCP hosts on 127.0.0.1, for tests
// outside one.
//
// A Net can do what real networks do to packets: latency for each pair of hosts, loss, firewalls,
// connections cut in one direction, and hosts that vanish without a goodbye. All of this happens in
// a net.PacketConn below QUIC, so everything above it is the code that users run. Keys and losses
// depend on a seed, but the order of goroutines does not. So two runs are similar, but not the
// same.
//
// Only tests may import it.
package p2ptest
