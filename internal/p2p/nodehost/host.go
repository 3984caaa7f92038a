// Package nodehost is a node's only way to its libp2p host
// (docs/design/connections.md#borrowed-hosts). Host has two implementations. One is for a host that
// serves only the node. The other is for a program's host, on which the node does what any libp2p
// protocol does.
//
//   - host.go: the interface.
//   - common.go: what both implementations do alike.
//   - owned.go: a host of the node's own.
//   - shared.go: a program's host.
//   - redial.go, probe.go, reserve.go: keeping failed dials from harming the program.
//   - priorities.go: tags and protections in the connection manager.
package nodehost

import (
	"context"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/client"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/p2p/dialback"
	"github.com/tapestry-dolr/tapestry/internal/p2p/hostconfig"
)

// New returns the Host through which a node of the named overlay uses h. It does nothing to h.
func New(h host.Host, overlay string) Host {
	if hostconfig.IsDedicated(h) {
		return newOwned(h, overlay)
	}
	return newShared(h, overlay)
}

// A Host is safe for concurrent use.
type Host interface {
	View

	// Attach starts watching the host. detach ends that, and removes all tags and protections.
	Attach() (detach func())

	SetStreamHandler(protocol.ID, network.StreamHandler)
	RemoveStreamHandler(protocol.ID)
	AddAddrs(p peer.ID, addrs []multiaddr.Multiaddr, ttl time.Duration)
	RecordRTT(p peer.ID, rtt time.Duration)

	// Dial returns a connection to p, which it opens at the addresses in the peerstore if need be.
	Dial(ctx context.Context, p peer.ID) (network.Conn, error)
	// Probe returns the peer that responds at a, and usually leaves no connection. want is the peer
	// that the caller expects there, or empty.
	Probe(ctx context.Context, want peer.ID, a multiaddr.Multiaddr) (peer.ID, error)
	// NewStream opens a stream without a protocol to a connected peer.
	NewStream(ctx context.Context, p peer.ID) (network.Stream, error)
	// Reserve makes a reservation at a connected relay.
	Reserve(ctx context.Context, relay peer.ID) (*client.Reservation, error)
	// AskAutoNAT asks a connected peer to dial addrs. The connection is nil if p was not asked.
	AskAutoNAT(ctx context.Context, p peer.ID, addrs []multiaddr.Multiaddr) (network.Conn, error)
	// DialBackServer returns a server that dials from a temporary host, or nil.
	DialBackServer() *dialback.Server

	// SetPriority tells the connection manager how much the node needs its link to p.
	SetPriority(p peer.ID, priority Priority)
	// Hold asks the connection manager to keep the connections to the peer of a session, until
	// release is called. Only inbound sessions need a budget.
	Hold(session network.Stream) (release func())

	// MayClose reports whether the node may close connections for a reason.
	MayClose(Reason) bool
	// CloseConn closes c if MayClose allows it.
	CloseConn(c network.Conn, why Reason)
	// FreeExpiredAddrs frees the memory of the peerstore's expired addresses, if there is consent.
	FreeExpiredAddrs()
	// Consent returns the host itself for NAT traversal, or nil if it was made without the options
	// that permit that. internal/test/archtest/hosts.txt lists the callers.
	Consent() host.Host
}

// A View reads the state of a host.
type View interface {
	ID() peer.ID
	// Key returns the host's private key, or nil.
	Key() crypto.PrivKey
	// Addrs returns the addresses that the host announces.
	Addrs() []multiaddr.Multiaddr
	// AnnouncesAllAddrs reports whether the program has neither replaced nor filtered those.
	AnnouncesAllAddrs() bool
	// Announceable returns those of addrs that the host would announce if it knew of them.
	Announceable(addrs []multiaddr.Multiaddr) []multiaddr.Multiaddr
	ListenAddresses() []multiaddr.Multiaddr
	// InterfaceListenAddresses is ListenAddresses with each wildcard expanded.
	InterfaceListenAddresses() []multiaddr.Multiaddr
	// HasHandler reports whether the host serves a protocol.
	HasHandler(protocol.ID) bool
	// HasTransport reports whether the host may be able to dial a.
	HasTransport(a multiaddr.Multiaddr) bool
	// ResolvesNames reports whether Probe takes DNS names, and passes them to the host's resolver.
	ResolvesNames() bool
	// LimitHits returns how often each limit of the resource manager has been hit, if it counts that.
	LimitHits() map[string]uint64
	// LowHighWater returns the connection manager's high-water mark if it is too low for the links
	// of a large overlay, and 0 otherwise.
	LowHighWater() int

	Peers() []peer.ID
	Conns() []network.Conn
	ConnsToPeer(peer.ID) []network.Conn
	Connectedness(peer.ID) network.Connectedness
	// DialedByProgram reports whether the program has recently opened a connection to p.
	DialedByProgram(p peer.ID) bool
	// ProgramDials returns the latest such connection to each peer, even if it has ended.
	ProgramDials() []Arrival

	// AddrsOf returns the addresses of p in the peerstore.
	AddrsOf(p peer.ID) []multiaddr.Multiaddr
	// RankedAddrsOf is AddrsOf with the delays after which a dial starts each.
	RankedAddrsOf(p peer.ID) []network.AddrDelay
	// IsIdentified reports whether p has listed its protocols, and Serves whether one is among them.
	IsIdentified(p peer.ID) bool
	Serves(p peer.ID, id protocol.ID) bool
	// RTT returns the mean round-trip time to p, or 0.
	RTT(p peer.ID) time.Duration

	// Subscribe subscribes to events of the given types.
	Subscribe(types ...any) (event.Subscription, error)
	// Notify reports connections to n, until stop is called.
	Notify(n network.Notifiee) (stop func())
}

// A Reason says why the node would like to close a connection.
type Reason uint8

// With consent, a node closes connections for the first four reasons. It does so for the others
// only on a host of its own.
const (
	Dead      Reason = iota // it passes no data
	Replaced                // it is relayed, and a new one would serve better
	Barred                  // the overlay has removed its peer
	Moved                   // its host runs, but the node there has moved to other addresses
	Duplicate               // another connection to its peer is in use
	Unused                  // the node has dialed it, and no longer needs it
)

func (r Reason) code() network.ConnErrorCode {
	switch r {
	case Dead, Moved:
		return network.ConnSupplanted
	case Replaced, Duplicate, Unused:
		return network.ConnGarbageCollected
	}
	return network.ConnNoError
}

// An Arrival is the opening of a connection.
type Arrival struct {
	Peer peer.ID
	At   time.Time
}
