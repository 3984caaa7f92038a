package nodehost

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/hostconfig"
	"github.com/tapestry-dolr/tapestry/internal/p2p/limits"
)

// maxRemembered bounds each table of peers.
const maxRemembered = 1024

// shared is a program's host. Without consent, the node closes none of its connections, removes no
// address, and leaves libp2p's backoff alone.
type shared struct {
	common
	consent bool // the program has made the host with NATOptions or HostOptions
	sized   bool // its resource manager is that of HostOptions, which has room for all that a node does

	reserve      reserve
	failures     *failureRate
	histories    lru.Cache[peer.ID, history]
	programDials lru.Cache[peer.ID, Arrival]

	mu      sync.Mutex
	dialing map[peer.ID]int // the number of the node's dials in flight
}

func newShared(h host.Host, overlay string) *shared {
	s := &shared{consent: hostconfig.Of(h) != nil, dialing: map[peer.ID]int{}}
	s.sized = s.consent && limits.IsSized(h.Network().ResourceManager())
	members, guests := budgetsOf(h.ConnManager())
	if s.sized {
		members, guests = unlimited, unlimited
	}
	s.common = newCommon(h, newPriorities(h.ConnManager(), overlay, members, guests))
	s.histories = lru.MustNew[peer.ID, history](maxRemembered)
	s.programDials = lru.MustNew[peer.ID, Arrival](maxRemembered)
	if _, isNull := h.Network().ResourceManager().(*network.NullResourceManager); !s.sized && !isNull {
		s.failures = new(failureRate)
		s.failures.fullAt = lru.MustNew[netip.Prefix, time.Time](maxRemembered)
	}
	return s
}

func (h *shared) Attach() (detach func()) {
	stop := h.Notify(&network.NotifyBundle{ConnectedF: h.connected, DisconnectedF: h.disconnected})
	for _, c := range h.Conns() {
		h.connected(nil, c)
	}
	return func() {
		stop()
		h.priorities.release()
	}
}

func (h *shared) connected(_ network.Network, c network.Conn) {
	p := c.RemotePeer()
	h.note(p, connected, c.RemoteMultiaddr())
	if c.Stat().Direction != network.DirOutbound || addrs.IsRelayed(c.RemoteMultiaddr()) {
		return
	}
	h.reserve.succeeded(c.RemoteMultiaddr())
	h.mu.Lock()
	defer h.mu.Unlock()
	isPunched := slices.ContainsFunc(h.ConnsToPeer(p), func(c network.Conn) bool { return c.Stat().Limited })
	if h.dialing[p] == 0 && !isPunched {
		h.programDials.Add(p, Arrival{p, c.Stat().Opened})
	}
}

// dialPeer dials p through the host.
func (h *shared) dialPeer(ctx context.Context, p peer.ID) (network.Conn, error) {
	h.countDial(p, +1)
	defer h.countDial(p, -1)
	if h.consent {
		return h.dialAtOnce(ctx, p)
	}
	return h.host.Network().DialPeer(ctx, p)
}

func (h *shared) countDial(p peer.ID, delta int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.dialing[p] += delta; h.dialing[p] == 0 {
		delete(h.dialing, p)
	}
}

// NewStream prefers the newest direct connection. libp2p prefers the one with the most streams, but
// that may lead to a former run of p, and stays open until it times out.
func (h *shared) NewStream(ctx context.Context, p peer.ID) (network.Stream, error) {
	direct := slices.DeleteFunc(h.ConnsToPeer(p), func(c network.Conn) bool { return c.IsClosed() || addrs.IsRelayed(c.RemoteMultiaddr()) })
	if len(direct) < 2 {
		return h.common.NewStream(ctx, p)
	}
	return slices.MaxFunc(direct, func(a, b network.Conn) int { return a.Stat().Opened.Compare(b.Stat().Opened) }).NewStream(ctx)
}

func (h *shared) DialedByProgram(p peer.ID) bool { return h.programDials.Contains(p) }
func (h *shared) ProgramDials() []Arrival        { return h.programDials.Values() }
func (h *shared) ResolvesNames() bool            { return true }
func (h *shared) MayClose(why Reason) bool       { return h.consent && why <= Moved }

func (h *shared) HasTransport(a multiaddr.Multiaddr) bool {
	if h.swarm == nil {
		return !addrs.IsRelayed(a)
	}
	return addrs.IsName(a) || isDNSAddr(a) || h.transportFor(a) != nil
}

func (h *shared) CloseConn(c network.Conn, why Reason) {
	if !h.MayClose(why) || (why == Moved && slices.ContainsFunc(c.GetStreams(), isForeign)) {
		return
	}
	if why == Moved { // Otherwise libp2p would dial the old host again. Permanent addresses stay.
		for _, ttl := range []time.Duration{peerstore.ConnectedAddrTTL, peerstore.RecentlyConnectedAddrTTL, peerstore.AddressTTL, peerstore.TempAddrTTL} {
			h.host.Peerstore().UpdateAddrs(c.RemotePeer(), ttl, 0)
		}
	}
	c.CloseWithError(why.code())
}

// isForeign reports whether s belongs to the program.
func isForeign(s network.Stream) bool {
	return s.Protocol() != "" && !strings.HasPrefix(string(s.Protocol()), "/tapestry/")
}

func (h *shared) FreeExpiredAddrs() {
	if h.consent {
		h.freeExpiredAddrs()
	}
}

func (h *shared) Consent() host.Host {
	if !h.consent {
		return nil
	}
	return h.host
}
