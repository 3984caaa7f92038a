package grpcservice

import (
	"context"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/endpointsharding"
	"google.golang.org/grpc/balancer/pickfirst"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/resolver"

	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/balancing"
	"github.com/tapestry-dolr/tapestry/service"
)

const (
	// handshakeWait is how long calls wait for a connection to the best replica before using others.
	handshakeWait = time.Second
	// exactPrefix precedes a peer ID in the address of a connection that no other replica may take.
	exactPrefix = "/p2p/"
)

func init() { balancer.Register(balancerBuilder{}) }

// A view is what the resolver passes to the balancer, in the attribute viewKey.
type view struct {
	picker   balancing.Picker
	replicas []service.Replica
}

type (
	viewKey struct{}
	peerKey struct{}
)

// endpoints returns the replicas that respond, so that moving calls needs no handshake.
func (v *view) endpoints() (all []resolver.Endpoint) {
	for _, r := range v.replicas {
		if r.State != service.Connecting && r.State != service.Unreachable {
			e := endpointAt(exactPrefix + r.Addr.Peer.String())
			e.Attributes = e.Attributes.WithValue(peerKey{}, r.Addr.Peer)
			all = append(all, e)
		}
	}
	return all
}

type balancerBuilder struct{}

func (balancerBuilder) Name() string { return scheme }

func (balancerBuilder) Build(cc balancer.ClientConn, opts balancer.BuildOptions) balancer.Balancer {
	b := &replicaBalancer{ClientConn: cc}
	b.ctx, b.cancel = context.WithCancel(context.Background())
	b.Balancer = endpointsharding.NewBalancer(b, opts, balancer.Get(pickfirst.Name).Build, endpointsharding.Options{})
	return b
}

// A replicaBalancer leaves the connections to the embedded Balancer, and the choice among them to
// the dialer's picker.
type replicaBalancer struct {
	balancer.Balancer
	balancer.ClientConn
	ctx    context.Context
	cancel context.CancelFunc

	mu         sync.Mutex
	picker     balancing.Picker
	state      balancer.State        // of the embedded Balancer
	connecting map[peer.ID]time.Time // since when
}

func (b *replicaBalancer) UpdateClientConnState(s balancer.ClientConnState) error {
	if v, ok := s.ResolverState.Attributes.Value(viewKey{}).(*view); ok {
		b.mu.Lock()
		b.picker = v.picker
		b.mu.Unlock()
		if all := v.endpoints(); len(all) > 0 {
			s.ResolverState.Endpoints = all
		}
	}
	return b.Balancer.UpdateClientConnState(balancer.ClientConnState{ResolverState: pickfirst.EnableHealthListener(s.ResolverState)})
}

func (b *replicaBalancer) Close() {
	b.cancel()
	b.Balancer.Close()
}

// UpdateState receives the state of the connections.
func (b *replicaBalancer) UpdateState(s balancer.State) {
	b.mu.Lock()
	b.state = s
	b.mu.Unlock()
	b.publish()
}

// publish gives gRPC a new picker, which makes waiting calls try again.
func (b *replicaBalancer) publish() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ctx.Err() != nil {
		return
	}
	p := &callPicker{
		balancer: b, picker: b.picker, fallback: b.state.Picker,
		states: map[peer.ID]balancing.ConnState{}, conns: map[peer.ID]balancer.Picker{},
	}
	connecting := map[peer.ID]time.Time{}
	for _, child := range endpointsharding.ChildStatesFromPicker(b.state.Picker) {
		id, ok := child.Endpoint.Attributes.Value(peerKey{}).(peer.ID)
		if !ok {
			continue
		}
		p.conns[id] = child.State.Picker
		switch child.State.ConnectivityState {
		case connectivity.Ready:
			p.states[id] = balancing.Ready
		case connectivity.TransientFailure:
			p.states[id] = balancing.Broken
		default:
			connecting[id] = b.connectingSince(id)
			if time.Since(connecting[id]) >= handshakeWait {
				p.states[id] = balancing.Broken
			}
		}
	}
	b.connecting = connecting
	b.ClientConn.UpdateState(balancer.State{ConnectivityState: b.state.ConnectivityState, Picker: p})
}

func (b *replicaBalancer) connectingSince(id peer.ID) time.Time {
	since, ok := b.connecting[id]
	if !ok {
		since = time.Now()
		time.AfterFunc(handshakeWait, b.publish)
	}
	return since
}

func (b *replicaBalancer) publishAfter(changed <-chan struct{}) {
	select {
	case <-changed:
		b.publish()
	case <-b.ctx.Done():
	}
}

// A callPicker implements balancer.Picker for one state of the connections.
type callPicker struct {
	balancer *replicaBalancer
	picker   balancing.Picker
	states   map[peer.ID]balancing.ConnState
	conns    map[peer.ID]balancer.Picker
	fallback balancer.Picker // waits for a connection, or explains why there is none
	retry    sync.Once
}

func (p *callPicker) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	if len(p.conns) == 0 {
		return p.fallback.Pick(info)
	}
	deadline, _ := info.Ctx.Deadline()
	choice := p.picker.Pick(p.states, deadline)
	if choice.Retry != nil {
		p.retry.Do(func() { go p.balancer.publishAfter(choice.Retry) })
		return balancer.PickResult{}, balancer.ErrNoSubConnAvailable
	}
	if choice.Replica == "" {
		return p.fallback.Pick(info)
	}
	result, err := p.conns[choice.Replica].Pick(info)
	if err != nil {
		choice.Done()
		return result, err
	}
	result.Done = func(balancer.DoneInfo) { choice.Done() }
	return result, nil
}
