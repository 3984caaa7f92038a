package service

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/balancing"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/locate/replicas"
)

// A DialOption configures [NewDialer].
type DialOption func(*Dialer)

// Prefer ranks replicas by the number of leading components that their zone shares with label, and
// only then by distance. An empty label means the node's own zone.
func Prefer(label string) DialOption { return inZone(label, tapestry.Prefer, false) }

// LocalOnly restricts a dialer to the replicas in the zone label or below it. An empty label means
// the node's own zone.
func LocalOnly(label string) DialOption { return inZone(label, tapestry.LocalOnly, true) }

func inZone(label string, option func(string) tapestry.LocateOption, local bool) DialOption {
	return func(d *Dialer) {
		d.zone, d.local, d.locate = cmp.Or(label, d.home), local, []tapestry.LocateOption{option(label)}
	}
}

// OnlyPeers restricts a dialer to the replicas with the given peer IDs. Use it in an overlay whose
// members you do not all trust, because any member can listen on any name.
func OnlyPeers(peers ...peer.ID) DialOption {
	return func(d *Dialer) {
		OnlyNodes()(d)
		for _, p := range peers {
			d.pinned[tapestry.NodeIDFromPeer(p)] = p
		}
	}
}

// OnlyNodes is like [OnlyPeers] for node IDs, and adds to its replicas. Prefer OnlyPeers in an open
// overlay: it also finds a replica that many others of the same name have crowded out of a lookup.
func OnlyNodes(ids ...tapestry.ID) DialOption {
	return func(d *Dialer) {
		if d.pinned == nil {
			d.pinned = map[tapestry.ID]peer.ID{}
		}
		for _, id := range ids {
			if _, known := d.pinned[id]; !known {
				d.pinned[id] = ""
			}
		}
	}
}

// SpillAt makes a dialer regard a replica as saturated while it has n of the dialer's calls in
// flight. Further calls go to farther replicas, or to the nearest ones if all are saturated. A call
// is a connection from [Dialer.DialContext], a request through [Dialer.Transport], or a gRPC call.
// The default, 0, sets no limit.
func SpillAt(n int) DialOption { return func(d *Dialer) { d.policy.SpillAt = n } }

// ClientAffinity keeps a dialer's calls to a service on one replica for as long as that works. The
// dialer moves to a clearly nearer or preferred replica only while it has no call open. Different
// nodes spread over the nearest replicas, for which the first call waits up to a second.
// ClientAffinity overrides [SpillAt].
func ClientAffinity() DialOption { return func(d *Dialer) { d.policy.Affinity = true } }

// DisableCompression stops [Dialer.Transport] from requesting gzip on its own and decompressing the
// response, like the field of [net/http.Transport]. A proxy needs it to pass bodies on unchanged.
func DisableCompression() DialOption { return func(d *Dialer) { d.disableCompression = true } }

// A Dialer connects to services by name. It is safe for concurrent use, and should be reused.
//
// For each service in use, a dialer watches the replicas, and measures the round-trip time (RTT) to
// them. Replicas within a few milliseconds of the lowest RTT count as equally near, and under load
// those up to 1.5 times as far. Each call goes to the less loaded of two random ones among them.
// Farther replicas take over while the near ones are saturated, failing, unresponsive or shutting
// down, or while calls pile up there. [tapestry.Node.RouteToObject] has the same policy.
type Dialer struct {
	pickerSlot

	node     *tapestry.Node
	endpoint clientEndpoint
	jobs     *job.Group // stops when the node leaves or closes
	self     peer.ID
	home     string // the node's zone
	zone     string
	local    bool
	locate   []tapestry.LocateOption
	pinned   map[tapestry.ID]peer.ID // nil allows all; a peer ID may be unknown
	policy   replicas.Policy
	grace    *time.Duration // nil unless it is explicit

	disableCompression bool

	mu    sync.Mutex
	pools map[string]*pool // by service name; nil after Close
}

// clientEndpoint is an *endpoint.Endpoint. It hides that type from importers; see stack.Slot.
type clientEndpoint interface {
	Connect(ctx context.Context, replica peer.AddrInfo, target mux.Target) (*mux.Channel, error)
	Connected(except peer.ID) bool
	SetAddrs(replica peer.AddrInfo)
	CloseDeadConns(replica peer.ID)
	Avoided(service string, replica peer.ID, why replicas.Reason)
}

// NewDialer returns a dialer that uses node. It runs until it or the node is closed.
func NewDialer(node *tapestry.Node, opts ...DialOption) *Dialer {
	e := stack.Of(node).Endpoint
	d := &Dialer{node: node, endpoint: e, jobs: e.Jobs, self: e.Self, home: e.Zone, policy: replicas.Default, pools: map[string]*pool{}}
	d.pickerSlot = func(name string) balancing.Picker { return sharedPicker{d, name} }
	for _, o := range opts {
		o(d)
	}
	return d
}

// DialContext connects to a replica of the service named by address. network must be "tcp" or
// "tapestry", and a port in address is ignored, so the method can replace that of a [net.Dialer].
//
// If a replica refuses the connection or does not respond, DialContext tries the next. If there is
// none, the error matches [tapestry.ErrNotFound]. A connection stays with its replica for life, so
// HTTP clients should use [Dialer.Transport] instead.
func (d *Dialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	if host, _, err := net.SplitHostPort(address); err == nil {
		address = host
	}
	if !strings.HasPrefix(network, "tcp") && network != (Addr{}).Network() {
		return nil, opError("dial", Addr{Service: address}, net.UnknownNetworkError(network))
	}
	return d.dial(ctx, address, "")
}

// DialReplica connects to one replica, which should come from [Dialer.Watch]. It suits clients that
// balance their calls themselves.
func (d *Dialer) DialReplica(ctx context.Context, replica Addr) (net.Conn, error) {
	if err := replica.Peer.Validate(); err != nil {
		return nil, opError("dial", replica, err)
	}
	return d.dial(ctx, replica.Service, replica.Peer)
}

// dial connects to the replica only, or to any replica if only is empty.
func (d *Dialer) dial(ctx context.Context, name string, only peer.ID) (net.Conn, error) {
	p, err := d.acquire(name)
	if err != nil {
		return nil, opError("dial", Addr{only, name}, err)
	}
	for s := (selection{only: only}); ; {
		c, err := p.pick(ctx, &s)
		if err != nil {
			p.release()
			return nil, opError("dial", Addr{only, name}, err)
		}
		conn, err := c.open(ctx)
		if err == nil {
			c.followConn(conn)
			return conn, nil
		}
		c.end()
		s.exclude(c, err)
	}
}

// Close stops the dialer's background work, and makes further calls fail with [net.ErrClosed]. Open
// connections and requests in flight are not affected. It always returns nil.
func (d *Dialer) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, p := range d.pools {
		p.cancel()
	}
	d.pools = nil
	return nil
}

// acquire returns the pool of a service, which the caller must release.
func (d *Dialer) acquire(name string) (*pool, error) {
	name, err := endpoint.CanonicalName(name)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", tapestry.ErrOption, err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.pools == nil || d.jobs.Context().Err() != nil {
		return nil, net.ErrClosed
	}
	p := d.pools[name]
	if p == nil {
		d.evictUnknown()
		p = newPool(d, name)
		d.pools[name] = p
	}
	p.users++
	p.used = true
	return p, nil
}

// evictAt is the number of pools at which a dialer evicts the names that have no replica.
const evictAt = 64

// evictUnknown closes the unused pools without replicas if there are many pools, so that their
// watches do not crowd out those of real services. It requires d.mu.
func (d *Dialer) evictUnknown() {
	if len(d.pools) < evictAt {
		return
	}
	for name, p := range d.pools {
		if v, _ := p.view(); p.users == 0 && len(v.replicas) == 0 {
			delete(d.pools, name)
			p.cancel()
		}
	}
}
