package limits

import (
	"errors"
	"maps"
	"strings"
	"sync"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	rcmgr "github.com/libp2p/go-libp2p/p2p/host/resource-manager"
	"github.com/libp2p/go-libp2p/x/rate"
	"github.com/multiformats/go-multiaddr"
)

// serviceName is the overlay's name in the host's resource manager.
const serviceName = "tapestry"

// ResourceManager returns libp2p's resource manager with room for a node of at most maxLinks
// links. It also counts which limits were hit, for Status.
func ResourceManager(maxLinks int) (network.ResourceManager, error) {
	perIP := 4 * maxLinks
	subnets := []rcmgr.ConnLimitPerSubnet{{PrefixLength: 32, ConnCount: perIP}}
	subnets6 := []rcmgr.ConnLimitPerSubnet{{PrefixLength: 56, ConnCount: perIP}, {PrefixLength: 48, ConnCount: 4 * perIP}}
	rm, err := rcmgr.NewResourceManager(rcmgr.NewFixedLimiter(limitConfig(maxLinks)),
		rcmgr.WithLimitPerSubnet(subnets, subnets6),
		rcmgr.WithConnRateLimiters(connRates(maxLinks)),
		rcmgr.WithMetricsDisabled())
	if err != nil {
		return nil, err
	}
	return &limitWatch{ResourceManager: rm, hits: map[string]uint64{}}, nil
}

// limitConfig scales libp2p's defaults with the machine, as libp2p does. Then it raises limits that
// are too low for the links.
func limitConfig(maxLinks int) rcmgr.ConcreteLimitConfig {
	scaling := rcmgr.DefaultLimits
	libp2p.SetDefaultServiceLimits(&scaling)
	base := scaling.AutoScale()
	// A link is a connection and two streams. An older connection may be left when either side
	// dials. Candidates and strangers need as many again.
	conns := max(512, 6*maxLinks)
	streams := 8 * conns
	lift := rcmgr.PartialLimitConfig{
		System:    atLeast(base.ToPartialLimitConfig().System, conns, streams),
		Transient: atLeast(base.ToPartialLimitConfig().Transient, conns/2, streams/4),
		Service: map[string]rcmgr.ResourceLimits{serviceName: {
			Streams: rcmgr.LimitVal(streams), StreamsInbound: rcmgr.LimitVal(streams), StreamsOutbound: rcmgr.LimitVal(streams),
			Memory: rcmgr.LimitVal64(256<<20 + int64(maxLinks)<<20),
		}},
		ServicePeer: map[string]rcmgr.ResourceLimits{serviceName: {
			Streams: 64, StreamsInbound: 32, StreamsOutbound: 32, Memory: 8 << 20,
		}},
	}
	return lift.Build(base)
}

// atLeast raises limits of connections and streams that are lower than these.
func atLeast(l rcmgr.ResourceLimits, conns, streams int) rcmgr.ResourceLimits {
	for _, v := range []*rcmgr.LimitVal{&l.Conns, &l.ConnsInbound, &l.ConnsOutbound, &l.FD} {
		*v = higher(*v, conns)
	}
	for _, v := range []*rcmgr.LimitVal{&l.Streams, &l.StreamsInbound, &l.StreamsOutbound} {
		*v = higher(*v, streams)
	}
	return l
}

func higher(v rcmgr.LimitVal, least int) rcmgr.LimitVal {
	if v == rcmgr.Unlimited {
		return v
	}
	return max(v, rcmgr.LimitVal(least))
}

// connRates limits how fast nodes behind one address may connect: four times maxLinks at once, then
// an eighth of maxLinks per second, which an overlay needs whose nodes come and go.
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

// limitWatch counts which limits refuse connections and streams. For those that peers open,
// nobody else learns of it.
type limitWatch struct {
	network.ResourceManager

	mu   sync.Mutex
	hits map[string]uint64
}

func (w *limitWatch) OpenConnection(dir network.Direction, usefd bool, to multiaddr.Multiaddr) (network.ConnManagementScope, error) {
	s, err := w.ResourceManager.OpenConnection(dir, usefd, to)
	w.note(err)
	return s, err
}

func (w *limitWatch) OpenStream(p peer.ID, dir network.Direction) (network.StreamManagementScope, error) {
	s, err := w.ResourceManager.OpenStream(p, dir)
	w.note(err)
	return s, err
}

func (w *limitWatch) note(err error) {
	if name := Name(err); name != "" {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.hits[name]++
	}
}

// Hits returns how often each limit of a host was hit, nil if that is unknown.
func Hits(rm network.ResourceManager) map[string]uint64 {
	if w, ok := rm.(*limitWatch); ok {
		w.mu.Lock()
		defer w.mu.Unlock()
		return maps.Clone(w.hits)
	}
	return nil
}

// Name names the limit that has caused err: its scope, and what was used up. It returns ""
// if err has another cause.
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

// scopeName returns the kind of the last scope in text, without its owner.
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

// Reserve counts a stream and the memory of its buffers for the overlay in the host's resource
// manager.
func Reserve(s network.Stream) error {
	if err := s.Scope().SetService(serviceName); err != nil {
		return err
	}
	return s.Scope().ReserveMemory(StreamMemory, network.ReservationPriorityAlways)
}
