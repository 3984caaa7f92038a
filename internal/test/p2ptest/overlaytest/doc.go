// Package overlaytest contains only tests. They run whole overlays of real libp2p hosts, on a
// simulated packet network inside a synctest bubble and over TCP on loopback. They compare the
// results with what an oracle computes from all IDs.
//
// It has no layer.
package overlaytest
