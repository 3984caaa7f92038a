// Package grpcservice connects gRPC clients to the services of package service. It is a separate
// package so that other programs need not link gRPC.
//
// A server needs no adapter: pass a [service.Listener] to its Serve method.
package grpcservice

import (
	"context"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"google.golang.org/grpc"
	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"

	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/balancing"
	"github.com/tapestry-dolr/tapestry/service"
)

const scheme = "tapestry"

const serviceConfig = `{"loadBalancingConfig": [{"` + scheme + `": {}}]}`

// connectParams retries a refused connection as soon as a dialer would.
var connectParams = grpc.ConnectParams{
	Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 2, Jitter: 0.2, MaxDelay: 5 * time.Second},
	MinConnectTimeout: 20 * time.Second,
}

// NewClient returns a gRPC client for the named service. It spreads calls among the nearest healthy
// replicas, and follows them as they come and go. It avoids a replica that ends clearly more calls
// than the others with Unavailable, Internal, Unknown, Unimplemented, DataLoss, ResourceExhausted
// or DeadlineExceeded.
//
// opts override the defaults. These include insecure credentials, because the connections are
// already encrypted and authenticated. A service config of your own should contain
// "loadBalancingConfig": [{"tapestry": {}}]. Other policies also get only the nearest healthy
// replicas, but ignore [service.SpillAt] and [service.ClientAffinity].
func NewClient(d *service.Dialer, name string, opts ...grpc.DialOption) (*grpc.ClientConn, error) {
	b := builder{d, name, balancing.Of(d, name)}
	return grpc.NewClient(scheme+":///"+name, slices.Concat([]grpc.DialOption{
		grpc.WithResolvers(b), grpc.WithContextDialer(b.dial), grpc.WithDefaultServiceConfig(serviceConfig),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStatsHandler(reporter{b.picker}), grpc.WithConnectParams(connectParams),
	}, opts)...)
}

// builder implements resolver.Builder for one service.
type builder struct {
	dialer *service.Dialer
	name   string
	picker balancing.Picker
}

func (builder) Scheme() string { return scheme }

func (b builder) Build(_ resolver.Target, cc resolver.ClientConn, _ resolver.BuildOptions) (resolver.Resolver, error) {
	ctx, cancel := context.WithCancel(context.Background())
	update := func(replicas []service.Replica) {
		// Errors are ignored here, because they recur when gRPC dials.
		_ = cc.UpdateState(resolver.State{
			Endpoints: b.endpoints(replicas), Attributes: attributes.New(viewKey{}, &view{b.picker, replicas}),
		})
	}
	go func() {
		update(nil) // The first call need not wait for the list of all replicas.
		for replicas := range b.dialer.Watch(ctx, b.name) {
			update(replicas)
		}
	}()
	return watcher(cancel), nil
}

// endpoints returns the active replicas. If there is none, it returns the service's name, whose
// dial waits for a replica or explains why there is none.
func (b builder) endpoints(replicas []service.Replica) (active []resolver.Endpoint) {
	for _, r := range replicas {
		if r.State == service.Active {
			active = append(active, endpointAt(r.Addr.String()))
		}
	}
	if len(active) == 0 {
		active = append(active, endpointAt(b.name))
	}
	return active
}

func endpointAt(addr string) resolver.Endpoint {
	return resolver.Endpoint{Addresses: []resolver.Address{{Addr: addr}}}
}

// dial connects to the replica at addr. Without exactPrefix it falls back to any other, because an
// error would fail the calls that gRPC makes before the resolver has reported a replacement.
func (b builder) dial(ctx context.Context, addr string) (net.Conn, error) {
	if text, exact := strings.CutPrefix(addr, exactPrefix); exact {
		id, err := peer.Decode(text)
		if err != nil {
			return nil, err
		}
		return b.picker.Dial(ctx, id)
	}
	if replica, err := service.ParseAddr(addr); err == nil {
		if c, err := b.dialer.DialReplica(ctx, replica); err == nil {
			return c, nil
		}
	}
	return b.dialer.DialContext(ctx, "tcp", b.name)
}

// watcher implements resolver.Resolver.
type watcher context.CancelFunc

func (watcher) ResolveNow(resolver.ResolveNowOptions) {}
func (w watcher) Close()                              { w() }
