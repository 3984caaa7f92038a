package nodehost

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/core/sec"
	"github.com/libp2p/go-libp2p/core/transport"
	"github.com/libp2p/go-libp2p/p2p/host/autonat"
	"github.com/libp2p/go-libp2p/p2p/host/eventbus"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/client"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/p2p/dialback"
	"github.com/tapestry-dolr/tapestry/internal/p2p/hostconfig"
	"github.com/tapestry-dolr/tapestry/internal/p2p/limits"
)

// eventBuffer is the number of events that a subscription queues.
const eventBuffer = 256

// common has the methods that do not depend on who owns the host.
type common struct {
	*priorities
	host  host.Host
	swarm *swarm.Swarm // nil if the host has another network, such as libp2p's mocknet
}

func newCommon(h host.Host, p *priorities) common {
	s, _ := h.Network().(*swarm.Swarm)
	return common{p, h, s}
}

func (h *common) ID() peer.ID                  { return h.host.ID() }
func (h *common) Key() crypto.PrivKey          { return h.host.Peerstore().PrivKey(h.host.ID()) }
func (h *common) Addrs() []multiaddr.Multiaddr { return h.host.Addrs() }
func (h *common) Peers() []peer.ID             { return h.host.Network().Peers() }
func (h *common) Conns() []network.Conn        { return h.host.Network().Conns() }

func (h *common) ConnsToPeer(p peer.ID) []network.Conn { return h.host.Network().ConnsToPeer(p) }

func (h *common) Connectedness(p peer.ID) network.Connectedness {
	return h.host.Network().Connectedness(p)
}

func (h *common) AnnouncesAllAddrs() bool {
	basic, ok := h.host.(interface{ AllAddrs() []multiaddr.Multiaddr })
	announced := h.Addrs()
	return ok && !slices.ContainsFunc(basic.AllAddrs(), func(a multiaddr.Multiaddr) bool { return !multiaddr.Contains(announced, a) })
}

func (h *common) ListenAddresses() []multiaddr.Multiaddr { return h.host.Network().ListenAddresses() }

func (h *common) InterfaceListenAddresses() []multiaddr.Multiaddr {
	all, _ := h.host.Network().InterfaceListenAddresses() // There are none if that fails.
	return all
}

func (h *common) HasHandler(id protocol.ID) bool {
	return slices.Contains(h.host.Mux().Protocols(), id)
}

func (h *common) LimitHits() map[string]uint64 {
	return limits.Hits(h.host.Network().ResourceManager())
}

func (h *common) LowHighWater() int { return limits.CheckHighWater(h.host.ConnManager()) }

func (h *common) AddrsOf(p peer.ID) []multiaddr.Multiaddr { return h.host.Peerstore().Addrs(p) }

func (h *common) RankedAddrsOf(p peer.ID) []network.AddrDelay {
	return limits.RankerOf(h.host)(h.AddrsOf(p))
}

func (h *common) IsIdentified(p peer.ID) bool {
	all, _ := h.host.Peerstore().GetProtocols(p) // An error means that they are unknown.
	return len(all) > 0
}

func (h *common) Serves(p peer.ID, id protocol.ID) bool {
	served, _ := h.host.Peerstore().SupportsProtocols(p, id) // likewise
	return len(served) > 0
}

func (h *common) RTT(p peer.ID) time.Duration { return h.host.Peerstore().LatencyEWMA(p) }

func (h *common) Subscribe(types ...any) (event.Subscription, error) {
	return h.host.EventBus().Subscribe(types, eventbus.BufSize(eventBuffer))
}

func (h *common) Notify(n network.Notifiee) (stop func()) {
	h.host.Network().Notify(n)
	return func() { h.host.Network().StopNotify(n) }
}

func (h *common) SetStreamHandler(id protocol.ID, handle network.StreamHandler) {
	h.host.SetStreamHandler(id, handle)
}

func (h *common) RemoveStreamHandler(id protocol.ID) { h.host.RemoveStreamHandler(id) }

func (h *common) AddAddrs(p peer.ID, addrs []multiaddr.Multiaddr, ttl time.Duration) {
	h.host.Peerstore().AddAddrs(p, addrs, ttl)
}

func (h *common) NewStream(ctx context.Context, p peer.ID) (network.Stream, error) {
	return h.host.Network().NewStream(network.WithNoDial(ctx, "tapestry"), p)
}

func (h *common) Reserve(ctx context.Context, relay peer.ID) (*client.Reservation, error) {
	return client.Reserve(ctx, &cancelingHost{Host: h.host}, peer.AddrInfo{ID: relay})
}

func (h *common) AskAutoNAT(ctx context.Context, p peer.ID, addrs []multiaddr.Multiaddr) (network.Conn, error) {
	asker := &cancelingHost{Host: h.host}
	err := autonat.NewAutoNATClient(asker, func() []multiaddr.Multiaddr { return addrs }, nil).DialBack(ctx, p)
	return asker.conn, err
}

// A cancelingHost opens streams that are reset when their context is done, and never dials. The
// clients of AutoNAT and of the relay protocol do not watch their context once the stream is open.
type cancelingHost struct {
	host.Host
	conn network.Conn // of the last stream; nil if none has been opened
}

func (h *cancelingHost) NewStream(ctx context.Context, p peer.ID, ids ...protocol.ID) (network.Stream, error) {
	s, err := h.Host.NewStream(network.WithNoDial(ctx, "nat"), p, ids...)
	if err == nil {
		h.conn = s.Conn()
		context.AfterFunc(ctx, func() { s.Reset() })
	}
	return s, err
}

func (h *common) DialBackServer() *dialback.Server {
	if hostconfig.Of(h.host) == nil {
		return dialback.PlainServer(h.host)
	}
	return dialback.ServerOf(h.host)
}

type backoffKey struct{}

// WithBackoff returns a context in which Dial obeys libp2p's backoff, for addresses that have never
// worked, and that no scheduler paces.
func WithBackoff(ctx context.Context) context.Context {
	return context.WithValue(ctx, backoffKey{}, true)
}

func respectsBackoff(ctx context.Context) bool { return ctx.Value(backoffKey{}) != nil }

// dialAtOnce dials p in spite of libp2p's backoff, because the dial scheduler has applied its own.
func (h *common) dialAtOnce(ctx context.Context, p peer.ID) (network.Conn, error) {
	if h.swarm != nil && !respectsBackoff(ctx) {
		h.swarm.Backoff().Clear(p)
	}
	return h.host.Network().DialPeer(ctx, p)
}

// freeExpiredAddrs frees the addresses of former peers. The in-memory peerstore of go-libp2p v0.55
// hides an expired address, but never collects it if its peer was once connected.
func (h *common) freeExpiredAddrs() {
	store := h.host.Peerstore()
	for _, p := range store.PeersWithAddrs() {
		if len(h.ConnsToPeer(p)) == 0 && len(store.Addrs(p)) == 0 {
			store.ClearAddrs(p)
		}
	}
}

// transportFor returns the host's transport that can dial a, or nil.
func (h *common) transportFor(a multiaddr.Multiaddr) transport.Transport {
	if h.swarm == nil {
		return nil
	}
	return h.swarm.TransportForDialing(a)
}

// nobody is a well-formed peer ID that no host has.
const nobody peer.ID = "\x00\x06nobody"

var errUnauthenticated = errors.New("the transport does not authenticate its peers")

// handshake returns the peer ID of the host at an IP address, without the swarm's knowledge. libp2p
// cannot dial without a peer ID, but a handshake that expects the wrong one fails with an error
// that names the right one. The dial that follows then authenticates it.
func (h *common) handshake(ctx context.Context, a multiaddr.Multiaddr) (peer.ID, error) {
	t := h.transportFor(a)
	if t == nil {
		return "", fmt.Errorf("%v: %w", a, swarm.ErrNoTransport)
	}
	c, err := t.Dial(ctx, a, nobody)
	if err == nil {
		c.Close()
		return "", errUnauthenticated
	}
	if mismatch, ok := errors.AsType[sec.ErrPeerIDMismatch](err); ok {
		return mismatch.Actual, nil
	}
	return "", err
}

// CloseCause returns the error with which c has ended. It returns nil if c is nil or open.
func CloseCause(c network.Conn) error {
	if _, ok := c.(*swarm.Conn); !ok || !c.IsClosed() {
		return nil
	}
	s, err := c.NewStream(context.Background()) // It fails at once.
	if err == nil {
		s.Reset()
	}
	return err
}

// IsTrim reports whether err means that a connection manager has closed a connection, and whether
// that was the peer's.
func IsTrim(err error) (trimmed, remote bool) {
	cause, ok := errors.AsType[*network.ConnError](err)
	if !ok || cause.ErrorCode != network.ConnGarbageCollected {
		return false, false
	}
	return true, cause.Remote
}
