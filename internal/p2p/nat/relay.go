package nat

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/proto"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/relay"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/hostconfig"
)

// RelayLimits limit one relayed connection. Zero means no limit.
type RelayLimits struct {
	Bytes int64 // in each direction
	Time  time.Duration
}

// An unlimited relay announces these limits. Without any, libp2p would take its connections for
// direct ones, and keep using them after a hole has been punched.
const (
	unlimitedBytes = 1 << 62
	unlimitedTime  = math.MaxInt32 * time.Second
)

const (
	// maxCircuits is the number of relayed connections from or to one peer.
	maxCircuits = 64
	// relayBuffer is the size of the copy buffer for each direction, in bytes.
	relayBuffer = 32 << 10
	// helloTimeout is how long a relay waits for the hello of a peer that it does not know. The peer
	// sends it at the same time as its request.
	helloTimeout = 2 * time.Second
)

// startRelay serves circuit relay v2 to the overlay's members, unless the host already has a relay.
// libp2p's own relay service would wait for AutoNAT, which never confirms an overlay's only public
// node.
func (t *Traversal) startRelay() (stop func()) {
	if t.host.HasHandler(proto.ProtoIDv2Hop) {
		logger.Warn("the host already runs a relay, which must also admit this overlay's clients")
		return func() {}
	}
	resources := relay.DefaultResources()
	resources.Limit = &relay.RelayLimit{
		Data: cmp.Or(t.cfg.Relay.Bytes, unlimitedBytes), Duration: min(cmp.Or(t.cfg.Relay.Time, unlimitedTime), unlimitedTime),
	}
	resources.MaxCircuits, resources.BufferSize = maxCircuits, relayBuffer
	// A client keeps its reservation at a former router until the connection closes. Each
	// neighbor may have one too.
	resources.MaxReservations = max(resources.MaxReservations, 2*t.cfg.MaxClients)
	resources.MaxReservationsPerIP, resources.MaxReservationsPerASN = resources.MaxReservations, resources.MaxReservations
	served, options := t.full, []relay.Option{relay.WithResources(resources), relay.WithACL(t.members)}
	if cfg := hostconfig.Of(t.full); cfg != nil && cfg.EnableRelayService && len(cfg.RelayServiceOpts) > 0 {
		// A relay has only one ACL, and that of the program replaces the one above.
		served, options = memberHost{t.full, t.members}, append(options, cfg.RelayServiceOpts...)
	}
	r, err := relay.New(served, options...)
	if err != nil {
		logger.Warnw("cannot serve as a relay", "error", err)
		return func() {}
	}
	t.host.SetStreamHandler(observeProtocol, serveObservation)
	return func() {
		t.host.RemoveStreamHandler(observeProtocol)
		r.Close()
	}
}

// A memberHost passes only the streams of the overlay's members to its handlers.
type memberHost struct {
	host.Host
	members *memberACL
}

// SetStreamHandler implements host.Host.
func (h memberHost) SetStreamHandler(id protocol.ID, handle network.StreamHandler) {
	h.Host.SetStreamHandler(id, func(s network.Stream) {
		if !h.members.awaitMember(s.Conn().RemotePeer()) {
			_ = s.Reset()
			return
		}
		handle(s)
	})
}

// memberACL restricts a relay to the members of the overlay.
type memberACL struct {
	overlay Overlay
	ctx     context.Context
	changed job.Broadcast // a peer has been admitted
}

// AllowReserve implements relay.ACLFilter.
func (a *memberACL) AllowReserve(p peer.ID, _ multiaddr.Multiaddr) bool { return a.awaitMember(p) }

// AllowConnect implements relay.ACLFilter. It checks the source first, so that a stranger cannot
// learn from the response time whether the destination is a member.
func (a *memberACL) AllowConnect(from peer.ID, _ multiaddr.Multiaddr, to peer.ID) bool {
	return a.awaitMember(from) && a.overlay.IsMember(to)
}

func (a *memberACL) awaitMember(p peer.ID) bool {
	ctx, cancel := context.WithTimeout(a.ctx, helloTimeout)
	defer cancel()
	return a.changed.Await(ctx, func() bool { return a.overlay.IsMember(p) })
}
