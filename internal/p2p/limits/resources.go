package limits

import (
	"errors"
	"maps"
	"strings"
	"sync"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	rcmgr "github.com/libp2p/go-libp2p/p2p/host/resource-manager"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	circuit "github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/proto"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/relay"
	"github.com/libp2p/go-libp2p/x/rate"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
)

// The overlay's service names in the host's resource manager.
const (
	serviceName        = "tapestry"
	sessionServiceName = "tapestry.sessions"
)

// SessionSuffix ends the protocol ID of the sessions of services.
const SessionSuffix = "/session/1.0.0"

// ResourceManager returns a libp2p resource manager with capacity for a node of at most maxLinks
// links. It counts how often each limit is exceeded; see Hits.
func ResourceManager(maxLinks int) (network.ResourceManager, error) {
	perIP := 4 * maxLinks
	subnets := []rcmgr.ConnLimitPerSubnet{{PrefixLength: 32, ConnCount: perIP}}
	subnets6 := []rcmgr.ConnLimitPerSubnet{{PrefixLength: 56, ConnCount: perIP}, {PrefixLength: 48, ConnCount: 4 * perIP}}
	rm, err := rcmgr.NewResourceManager(rcmgr.NewFixedLimiter(limitConfig(maxLinks, (*rcmgr.ScalingLimitConfig).AutoScale)),
		rcmgr.WithLimitPerSubnet(subnets, subnets6),
		rcmgr.WithConnRateLimiters(connRates(maxLinks)),
		rcmgr.WithMetricsDisabled())
	if err != nil {
		return nil, err
	}
	return &countingManager{ResourceManager: rm, hits: map[string]uint64{}}, nil
}

// limitConfig returns libp2p's default limits, scaled to a computer and raised where they are
// too low for maxLinks links and their share of clients.
func limitConfig(maxLinks int, scale func(*rcmgr.ScalingLimitConfig) rcmgr.ConcreteLimitConfig) rcmgr.ConcreteLimitConfig {
	scaling := rcmgr.DefaultLimits
	libp2p.SetDefaultServiceLimits(&scaling)
	base := scale(&scaling)
	// A link needs one connection and two streams, and each side's dial may leave an older connection
	// behind. Double that for candidates and non-neighbors. The clients that a full node refuses
	// need a connection too.
	conns := max(512, 6*maxLinks) + 2*links.ClientsPerLink*maxLinks
	streams := 8 * conns
	dials := rcmgr.LimitVal(swarm.DefaultPerPeerRateLimit)
	defaults := base.ToPartialLimitConfig()
	lift := rcmgr.PartialLimitConfig{
		System:    atLeast(defaults.System, conns, streams),
		Transient: atLeast(defaults.Transient, conns/2, streams/4),
		// Every link has an inbound and an outbound stream of the same protocol.
		ProtocolDefault: withStreams(defaults.ProtocolDefault, 2*conns),
		// Dials to a moved peer's former addresses must leave room for the one that works.
		PeerDefault: rcmgr.ResourceLimits{Conns: 2 * dials, ConnsOutbound: 2 * dials, FD: 2 * dials},
		Service: map[string]rcmgr.ResourceLimits{serviceName: {
			Streams: rcmgr.LimitVal(streams), StreamsInbound: rcmgr.LimitVal(streams), StreamsOutbound: rcmgr.LimitVal(streams),
			Memory: rcmgr.LimitVal64(256<<20 + int64(maxLinks)<<20),
		}},
		ServicePeer: map[string]rcmgr.ResourceLimits{serviceName: {
			Streams: 64, StreamsInbound: 32, StreamsOutbound: 32, Memory: 8 << 20,
		}},
	}
	liftRelay(&lift, defaults, links.ClientsPerLink*maxLinks)
	return lift.Build(base)
}

// circuitMemory is what a relay reserves for one circuit, plus the share that it must leave free.
const circuitMemory = 96 << 10

// liftRelay makes room for a circuit per client. By default, a small computer has room for 128.
func liftRelay(lift *rcmgr.PartialLimitConfig, base rcmgr.PartialLimitConfig, clients int) {
	service := withStreams(base.Service[relay.ServiceName], 2*clients)
	service.Memory = max(service.Memory, rcmgr.LimitVal64(clients)*circuitMemory)
	lift.Service[relay.ServiceName] = service
	lift.Protocol = map[protocol.ID]rcmgr.ResourceLimits{}
	for _, id := range []protocol.ID{circuit.ProtoIDv2Hop, circuit.ProtoIDv2Stop} {
		lift.Protocol[id] = withStreams(base.Protocol[id], clients)
	}
}

// atLeast returns l with its connection and stream limits raised to at least conns and streams.
func atLeast(l rcmgr.ResourceLimits, conns, streams int) rcmgr.ResourceLimits {
	for _, v := range []*rcmgr.LimitVal{&l.Conns, &l.ConnsInbound, &l.ConnsOutbound, &l.FD} {
		*v = higher(*v, conns)
	}
	return withStreams(l, streams)
}

// withStreams returns l with its stream limits raised to at least streams.
func withStreams(l rcmgr.ResourceLimits, streams int) rcmgr.ResourceLimits {
	for _, v := range []*rcmgr.LimitVal{&l.Streams, &l.StreamsInbound, &l.StreamsOutbound} {
		*v = higher(*v, streams)
	}
	return l
}

func higher(v rcmgr.LimitVal, floor int) rcmgr.LimitVal {
	if v == rcmgr.Unlimited {
		return v
	}
	return max(v, rcmgr.LimitVal(floor))
}

// connRates limits the rate of new connections per IP address. It allows a burst of 4*maxLinks and
// then maxLinks/8 per second, which is enough for an overlay with churn.
func connRates(maxLinks int) *rate.Limiter {
	burst := rate.Limit{RPS: float64(maxLinks) / 8, Burst: 4 * maxLinks}
	return &rate.Limiter{
		NetworkPrefixLimits: []rate.PrefixLimit{
			{Prefix: rcmgr.DefaultNetworkPrefixLimitV4[0].Network}, // loopback: no limit
			{Prefix: rcmgr.DefaultNetworkPrefixLimitV6[0].Network},
		},
		SubnetRateLimiter: rate.SubnetLimiter{
			IPv4SubnetLimits: []rate.SubnetLimit{{PrefixLength: 32, Limit: burst}},
			IPv6SubnetLimits: []rate.SubnetLimit{{PrefixLength: 56, Limit: burst}},
		},
	}
}

// countingManager is a resource manager that counts rejected connections and streams by limit.
// Rejections of inbound ones would otherwise be invisible.
type countingManager struct {
	network.ResourceManager

	mu   sync.Mutex
	hits map[string]uint64
}

func (w *countingManager) OpenConnection(dir network.Direction, usefd bool, to multiaddr.Multiaddr) (network.ConnManagementScope, error) {
	s, err := w.ResourceManager.OpenConnection(dir, usefd, to)
	w.count(err)
	return s, err
}

func (w *countingManager) OpenStream(p peer.ID, dir network.Direction) (network.StreamManagementScope, error) {
	s, err := w.ResourceManager.OpenStream(p, dir)
	w.count(err)
	return s, err
}

func (w *countingManager) count(err error) {
	if name := Name(err); name != "" {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.hits[name]++
	}
}

// Hits returns how often each limit was exceeded, by Name. It returns nil if rm was not created by
// ResourceManager.
func Hits(rm network.ResourceManager) map[string]uint64 {
	if w, ok := rm.(*countingManager); ok {
		w.mu.Lock()
		defer w.mu.Unlock()
		return maps.Clone(w.hits)
	}
	return nil
}

// IsSized reports whether rm was created by ResourceManager.
func IsSized(rm network.ResourceManager) bool {
	_, ok := rm.(*countingManager)
	return ok
}

// Name returns the name of the limit that caused err, such as "peer: outbound stream". It returns
// "" if err was not caused by a resource limit.
func Name(err error) string {
	if err == nil {
		return ""
	}
	text := err.Error()
	switch {
	case strings.Contains(text, "connections per ip limit exceeded"):
		return "connections per IP address"
	case strings.Contains(text, "rate limit exceeded"):
		return "rate of connections per IP address"
	case !errors.Is(err, network.ErrResourceLimitExceeded):
		return ""
	}
	if before, what, ok := strings.Cut(text, "cannot reserve "); ok {
		what, _, _ = strings.Cut(what, ":")
		return scopeName(before) + ": " + what
	}
	before, _, _ := strings.Cut(text, network.ErrResourceLimitExceeded.Error())
	return scopeName(before) + ": memory"
}

// scopeName returns the kind of the last resource scope in an error text, without IDs of peers,
// connections or streams.
func scopeName(text string) string {
	scopes := strings.Fields(text)
	if len(scopes) == 0 {
		return "unnamed"
	}
	s := strings.TrimSuffix(scopes[len(scopes)-1], ":")
	switch {
	case rcmgr.IsConnScope(s):
		return "connection"
	case rcmgr.IsStreamScope(s):
		return "stream"
	case rcmgr.PeerStrInScopeName(s) != "" && strings.HasPrefix(s, "peer:"):
		return "peer"
	}
	if i := strings.Index(s, ".peer:"); i > 0 {
		s = s[:i] + " per peer"
	}
	return s
}

// StreamMemory is the size of the buffers of one stream, in bytes.
const StreamMemory = 16 << 10

// Reserve assigns a stream to the overlay's service in the resource manager, and reserves
// StreamMemory for it. Sessions are a separate service, so that they cannot crowd out links.
func Reserve(s network.Stream) error {
	service := serviceName
	if strings.HasSuffix(string(s.Protocol()), SessionSuffix) {
		service = sessionServiceName
	}
	if err := s.Scope().SetService(service); err != nil {
		return err
	}
	return s.Scope().ReserveMemory(StreamMemory, network.ReservationPriorityAlways)
}
