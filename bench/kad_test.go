package bench

import (
	"flag"
	"sync"
	"testing"
	"time"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	dht "github.com/libp2p/go-libp2p-kad-dht"
	"github.com/libp2p/go-libp2p-kad-dht/amino"
	"github.com/libp2p/go-libp2p-kad-dht/fullrt"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
)

var kadAccelerated = flag.Bool("kad.accelerated", false, "in TestCompare, use the client of kad-dht that crawls the network, so that a lookup takes one hop")

// newKad starts a DHT server with optimistic provide, which deployments use to publish faster.
func newKad(t *testing.T, h host.Host, seeds []peer.AddrInfo, opts ...dht.Option) *dht.IpfsDHT {
	d, err := dht.New(h, append(opts, dht.Mode(dht.ModeServer), dht.EnableOptimisticProvide(), dht.BootstrapPeers(seeds...))...)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// startKad runs a DHT server on each host. Two forced refreshes fill the routing tables, which
// would otherwise take hours.
func (w *world) startKad() {
	var all []*dht.IpfsDHT
	var stores []datastore.Batching
	w.startHosts(func(h host.Host, seeds []peer.AddrInfo) {
		store := dssync.MutexWrap(datastore.NewMapDatastore())
		d := newKad(w.t, h, seeds, dht.Datastore(store))
		w.t.Cleanup(func() { d.Close() })
		for _, s := range seeds {
			if err := h.Connect(w.t.Context(), s); err != nil {
				w.t.Fatal(err)
			}
		}
		if err := d.Bootstrap(w.t.Context()); err != nil {
			w.t.Fatal(err)
		}
		all = append(all, d)
		stores = append(stores, store)
		w.routers = append(w.routers, d)
		w.closers = append(w.closers, d.Close)
	})
	for range 2 {
		var refreshed sync.WaitGroup
		for _, d := range all {
			refreshed.Go(func() { <-d.ForceRefresh() })
		}
		refreshed.Wait()
		time.Sleep(time.Minute) // bubble: the caller's
	}
	if *kadAccelerated {
		w.accelerate(stores)
	}
}

// accelerate makes each host use the accelerated client, which shares the datastore of its server.
func (w *world) accelerate(stores []datastore.Batching) {
	var clients []*fullrt.FullRT
	for i, h := range w.hosts {
		seed := *host.InfoFromHost(w.hosts[(i+1)%len(w.hosts)])
		client, err := fullrt.NewFullRT(h, dht.DefaultPrefix,
			fullrt.DHTOption(dht.Datastore(stores[i]), dht.BootstrapPeers(seed), dht.BucketSize(amino.DefaultBucketSize)),
			fullrt.WithIPDiversityFilterLimit(0)) // The simulated addresses are consecutive.
		if err != nil {
			w.t.Fatal(err)
		}
		w.t.Cleanup(func() { client.Close() })
		closeServer := w.closers[i]
		w.closers[i] = func() error {
			client.Close()
			return closeServer()
		}
		w.routers[i] = client
		clients = append(clients, client)
	}
	time.Sleep(time.Minute) // bubble: the caller's
	for i, client := range clients {
		if known := len(client.Stat()); known < len(w.hosts)-1 {
			w.t.Fatalf("the crawl of host %d has found %d of %d hosts", i, known, len(w.hosts))
		}
	}
}
