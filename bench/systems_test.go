package bench

import (
	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
)

// systems are the compared systems.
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
	return []libp2p.Option{tapestry.HostOptions(tapestry.DefaultMaxLinks), libp2p.ConnectionGater(&w.dials)}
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
