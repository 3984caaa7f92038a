package bench

import (
	"sync"
	"time"

	"github.com/libp2p/go-libp2p"
	dht "github.com/libp2p/go-libp2p-kad-dht"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
)

// systems are the compared systems. Each runs with its default settings.
var systems = []struct {
	name  string
	start func(*world)
}{
	{"tapestry", (*world).startTapestry},
	{"kad-dht", (*world).startKad},
}

// options returns the libp2p options of the hosts of both systems. Their connection limits
// accommodate tapestry's links.
func (w *world) options() []libp2p.Option {
	return []libp2p.Option{tapestry.HostOptions(tapestry.DefaultMaxLinks)}
}

func (w *world) startTapestry() {
	w.startHosts(func(h host.Host, seeds []peer.AddrInfo) {
		n, err := tapestry.New(h, tapestry.WithNetwork("bench"))
		if err != nil {
			w.t.Fatal(err)
		}
		w.t.Cleanup(func() { n.Close() })
		n.Handle(tapestry.ProvidersApp, echoer{})
		if err := n.Join(w.t.Context(), seeds...); err != nil {
			w.t.Fatal(err)
		}
		w.nodes, w.routers, w.closers = append(w.nodes, n), append(w.routers, n.Routing()), append(w.closers, n.Close)
	})
}

// startKad runs a DHT server on each host. It enables optimistic provide, which deployments use to
// publish faster. Two forced refreshes fill the routing tables, which would otherwise take hours.
func (w *world) startKad() {
	var all []*dht.IpfsDHT
	w.startHosts(func(h host.Host, seeds []peer.AddrInfo) {
		d, err := dht.New(h, dht.Mode(dht.ModeServer), dht.ProtocolPrefix("/bench"), dht.EnableOptimisticProvide(), dht.BootstrapPeers(seeds...))
		if err != nil {
			w.t.Fatal(err)
		}
		w.t.Cleanup(func() { d.Close() })
		for _, s := range seeds {
			if err := h.Connect(w.t.Context(), s); err != nil {
				w.t.Fatal(err)
			}
		}
		if err := d.Bootstrap(w.t.Context()); err != nil {
			w.t.Fatal(err)
		}
		all, w.routers, w.closers = append(all, d), append(w.routers, d), append(w.closers, d.Close)
	})
	for range 2 {
		var refreshed sync.WaitGroup
		for _, d := range all {
			refreshed.Go(func() { <-d.ForceRefresh() })
		}
		refreshed.Wait()
		time.Sleep(time.Minute) // bubble: the caller's
	}
}
