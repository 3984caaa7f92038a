// Package grpcservice connects gRPC clients to the services of package service. It is a separate
// package so that other programs need not link gRPC.
//
// A server needs no adapter: pass a [service.Listener] to its Serve method.
package grpcservice

import (
	"context"
	"net"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/balancer/leastrequest"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"

	"github.com/tapestry-dolr/tapestry/service"
)

const scheme = "tapestry"

// serviceConfig balances by calls in flight. gRPC samples with replacement, so with only two
// choices, a replica that has just died would keep getting a share of the calls.
const serviceConfig = `{"loadBalancingConfig": [{"` + leastrequest.Name + `": {"choiceCount": 10}}]}`

// NewClient returns a gRPC client for the named service. It spreads calls among the nearest healthy
// replicas, and follows them as they come and go. [service.SpillAt] does not apply to its calls.
//
// opts override the defaults. These include insecure credentials, because the connections are
// already encrypted and authenticated.
func NewClient(d *service.Dialer, name string, opts ...grpc.DialOption) (*grpc.ClientConn, error) {
	b := builder{d, name}
	return grpc.NewClient(scheme+":///"+name, slices.Concat([]grpc.DialOption{
		grpc.WithResolvers(b), grpc.WithContextDialer(b.dial), grpc.WithDefaultServiceConfig(serviceConfig),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
	}, opts)...)
}

// builder implements resolver.Builder for one service.
type builder struct {
	dialer *service.Dialer
	name   string
}

func (builder) Scheme() string { return scheme }

func (b builder) Build(_ resolver.Target, cc resolver.ClientConn, _ resolver.BuildOptions) (resolver.Resolver, error) {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		// Errors are ignored here, because they recur when gRPC dials.
		for replicas := range b.dialer.Watch(ctx, b.name) {
			_ = cc.UpdateState(resolver.State{Endpoints: b.endpoints(replicas)})
		}
	}()
	return watcher(cancel), nil
}

// endpoints returns the active replicas. If there is none, it returns the service's name, whose
// dial waits for a replica or explains why there is none.
func (b builder) endpoints(replicas []service.Replica) (active []resolver.Endpoint) {
	add := func(addr string) {
		active = append(active, resolver.Endpoint{Addresses: []resolver.Address{{Addr: addr}}})
	}
	for _, r := range replicas {
		if r.State == service.Active {
			add(r.Addr.String())
		}
	}
	if len(active) == 0 {
		add(b.name)
	}
	return active
}

// dial connects to the replica at addr, or else to any other. An error would fail the calls that
// gRPC makes before the resolver has reported a replacement.
func (b builder) dial(ctx context.Context, addr string) (net.Conn, error) {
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
