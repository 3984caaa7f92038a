package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/ipfs/go-cid"
	dht "github.com/libp2p/go-libp2p-kad-dht"
	pb "github.com/libp2p/go-libp2p-kad-dht/pb"
	"github.com/libp2p/go-libp2p-kad-dht/provider"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/multiformats/go-multihash"
)

// kademlia is go-libp2p-kad-dht with its sweeping provider. Every host is a DHT server that starts
// with a connection to every other one and a full routing table.
type kademlia struct {
	replicas int

	servers  []*dht.IpfsDHT
	provider *provider.SweepingProvider

	mu                    sync.Mutex
	seen                  map[string]bool // keys that have reached another host
	keysLeft, recordsLeft int
	findable, replicated  chan struct{} // closed when keysLeft and recordsLeft reach 0
}

func (k *kademlia) start(ctx context.Context, hosts []host.Host, keys int) (routers []routing.ContentDiscovery, err error) {
	k.replicas = min(k.replicas, len(hosts)-1)
	k.seen, k.keysLeft, k.recordsLeft = make(map[string]bool, keys), keys, keys*k.replicas
	k.findable, k.replicated = make(chan struct{}), make(chan struct{})
	for i, h := range hosts {
		d, err := dht.New(h, dht.Mode(dht.ModeServer), dht.ProtocolPrefix("/bench"), dht.ProviderDatastore(newRecordStore()), dht.OnRequestHook(k.count))
		if err != nil {
			return nil, err
		}
		k.servers, routers = append(k.servers, d), append(routers, d)
		for _, other := range hosts[:i] {
			if err := h.Connect(ctx, *host.InfoFromHost(other)); err != nil {
				return nil, err
			}
		}
	}
	time.Sleep(settleTime) // Peers enter the routing tables after identify.
	for _, d := range k.servers {
		if err := <-d.ForceRefresh(); err != nil {
			return nil, err
		}
	}
	// These are Kubo's 16 workers, all of them available for new keys.
	d := k.servers[0]
	k.provider, err = provider.New(
		provider.WithHost(d.Host()), provider.WithRouter(d), provider.WithMessageSender(d.MessageSender()), provider.WithSelfAddrs(d.FilteredAddrs),
		provider.WithAddLocalRecord(func(ctx context.Context, key multihash.Multihash) error {
			return d.Provide(ctx, cid.NewCidV1(cid.Raw, key), false)
		}),
		provider.WithReplicationFactor(k.replicas), provider.WithSkipBootstrapReprovide(true),
		provider.WithMaxWorkers(16), provider.WithDedicatedPeriodicWorkers(0))
	return routers, err
}

// count records the arrival of a request at any host.
func (k *kademlia) count(_ context.Context, _ network.Stream, m *pb.Message) {
	if m.GetType() != pb.Message_ADD_PROVIDER {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.seen[string(m.GetKey())] {
		k.seen[string(m.GetKey())] = true
		if k.keysLeft--; k.keysLeft == 0 {
			close(k.findable)
		}
	}
	if k.recordsLeft--; k.recordsLeft == 0 {
		close(k.replicated)
	}
}

func (k *kademlia) provide(ctx context.Context, keys []multihash.Multihash) error {
	if err := k.provider.StartProviding(false, keys...); err != nil {
		return err
	}
	return k.await(ctx, k.findable)
}

func (k *kademlia) awaitReplicas(ctx context.Context) error { return k.await(ctx, k.replicated) }

func (k *kademlia) await(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		k.mu.Lock()
		defer k.mu.Unlock()
		return fmt.Errorf("%d keys and %d records have not arrived: %w", k.keysLeft, k.recordsLeft, ctx.Err())
	}
}

func (k *kademlia) close() {
	if k.provider != nil {
		k.provider.Close()
	}
	for _, d := range k.servers {
		d.Close()
	}
}
