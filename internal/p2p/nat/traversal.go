package nat

import (
	"context"
	"time"

	logging "github.com/ipfs/go-log/v2"
	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/dialback"
	"github.com/tapestry-dolr/tapestry/internal/p2p/hostconfig"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
)

var logger = logging.Logger("tapestry/net")

// HostOptions enables the parts of NAT traversal that only a host's constructor can: dial-backs,
// the AutoNAT service, and hole punching. Settings that the user has made stay.
func HostOptions(cfg *libp2p.Config) error {
	serveAutoNAT(cfg)
	return cfg.Apply(hostconfig.Option, enableHolePunching, dialback.HostOption)
}

// responseTimeout is how long a live host may take to respond to a probe.
const responseTimeout = 2 * time.Second

// Overlay is the node on whose behalf a Traversal works.
type Overlay interface {
	// IsMember reports whether p has presented valid credentials. It includes clients.
	IsMember(p peer.ID) bool
	// IsClient reports whether p, which may be this node, is a client or an interim member.
	IsClient(p peer.ID) bool
	// AddrsOf returns the addresses in the record of p.
	AddrsOf(p peer.ID) []multiaddr.Multiaddr
	// Responds reports whether the host at the other end of c responds in time.
	Responds(c network.Conn, within time.Duration) bool
	// CloseIfDead closes c if it neither responds in time nor receives a packet.
	CloseIfDead(c network.Conn, within time.Duration)
	// Reconnect closes c, whose local address is gone, and dials its peer again. If mayMigrate is set,
	// it keeps a connection that still works.
	Reconnect(c network.Conn, mayMigrate bool)
	// ServesDialBack reports whether p advertises the dial-back protocol.
	ServesDialBack(p peer.ID) bool
	// OpenDialBack opens a stream of that protocol to a connected peer.
	OpenDialBack(ctx context.Context, p peer.ID) (network.Stream, error)
	// AddrsChanged reports that Traversal.Addrs may have a new result.
	AddrsChanged()
	// SendRecord sends the node's current record to the peers to which it has links.
	SendRecord()
	// ReachabilityChanged reports whether other hosts can dial this one. Calls are serialized.
	ReachabilityChanged(network.Reachability)
}

// Config configures a Traversal.
type Config struct {
	// Detect makes a node test its reachability even if the host was made without HostOptions, but
	// only if a public member sees it at a translated address. Otherwise the host must prompt that.
	Detect bool
	// Relay limits each connection that this node relays.
	Relay RelayLimits
	// MaxClients is the number of clients that may use this node as a relay.
	MaxClients int
	// NoPortMapping disables UPnP and NAT-PMP.
	NoPortMapping bool
}

// A Traversal makes a node reachable, and lets it reach others, through NATs. It is safe for
// concurrent use.
type Traversal struct {
	cfg  Config
	host nodehost.Host
	// full is nil unless the host was made with HostOptions, and can use relays. Without it, the node
	// maps no ports, and neither serves as nor uses a relay for inbound connections.
	full    host.Host
	overlay Overlay
	jobs    *job.Group

	paths        *paths
	own          *ownAddrs
	reachability *detector
	reservations *reservations
	roamer       *roamer
	members      *memberACL
	addrCheck    job.Signal // see CheckLocalAddrs
	connOpened   job.Signal // watchInterfaces must note its local address
	startedAt    time.Time  // Identified has missed the connections until then
}

// NewTraversal returns a Traversal whose goroutines will run in jobs. It does not call the overlay.
func NewTraversal(h nodehost.Host, overlay Overlay, jobs *job.Group, cfg Config) *Traversal {
	var full host.Host
	if h.HasTransport(anyCircuit) {
		full = h.Consent()
	}
	cfg.Detect, cfg.NoPortMapping = cfg.Detect || full != nil, cfg.NoPortMapping || full == nil
	t := &Traversal{cfg: cfg, host: h, full: full, overlay: overlay, jobs: jobs, paths: newPaths(), own: newOwnAddrs(), addrCheck: job.NewSignal(), connOpened: job.NewSignal()}
	t.members = &memberACL{overlay: overlay, ctx: jobs.Context()}
	t.reachability = newDetector(t)
	t.reservations = &reservations{Traversal: t, wake: job.NewSignal()}
	t.roamer = newRoamer(t)
	return t
}

var anyCircuit = multiaddr.StringCast("/p2p-circuit")

// Start starts the background work, which ends with the job group.
func (t *Traversal) Start() {
	t.startedAt = time.Now()
	stopNotify := t.host.Notify(&network.NotifyBundle{ConnectedF: t.connected, DisconnectedF: t.paths.disconnected})
	t.jobs.Go(t.watchInterfaces)
	t.jobs.Go(t.reachability.run)
	if t.full != nil {
		traversals.Store(t.full.Network(), t)
		stopRelay := t.startRelay()
		t.jobs.Go(func() {
			<-t.jobs.Done()
			traversals.CompareAndDelete(t.full.Network(), t)
			stopRelay()
		})
		t.jobs.Go(t.reservations.run)
		t.jobs.Go(t.roamer.run)
	}
	t.jobs.Go(func() {
		<-t.jobs.Done()
		stopNotify()
	})
}

// connected handles a new connection. It does not block.
func (t *Traversal) connected(n network.Network, c network.Conn) {
	t.paths.connected(n, c)
	t.connOpened.Notify()
	if t.full == nil {
		return
	}
	inbound := c.Stat().Direction == network.DirInbound
	if isRelayed(c) {
		t.roamer.wake.Notify() // Hole punching is about to need the current address.
		t.forgetFormerAddrs(c.RemotePeer())
		if inbound {
			t.jobs.Go(func() { t.keepPunching(c) })
		}
		return
	}
	// A node that dials again has lost its connections, unless they are from the same dial.
	earlier := t.directConnsBefore(c.RemotePeer(), time.Now().Add(-directDialTimeout))
	if inbound && len(earlier) > 0 && (t.overlay.IsClient(c.RemotePeer()) || t.overlay.IsMember(c.RemotePeer())) {
		t.jobs.Go(func() { t.closeReplaced(earlier, c) })
	}
}

// Identified handles the result of libp2p's identify protocol. It does not block.
func (t *Traversal) Identified(ev event.EvtPeerIdentificationCompleted) {
	t.own.remember(ev)
	t.reachability.identified.Notify()
	if t.overlay.IsMember(ev.Peer) {
		t.useObservation(ev.Peer)
		t.reachability.helperAppeared()
	}
}

// Admitted reports that this node has accepted a hello from p. It does not block.
func (t *Traversal) Admitted(p peer.ID) {
	t.members.changed.Notify()
	t.useObservation(p)
	t.reservations.refresh(p)
	t.reachability.helperAppeared()
}
