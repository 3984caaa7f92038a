// Package hostconfig carries the configuration of a libp2p host from its constructor to the node. A
// host cannot hold such a value itself.
package hostconfig

import (
	"runtime"
	"sync"
	"weak"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"go.uber.org/fx"
)

// These map a weak pointer to the network of an open host to its *libp2p.Config.
var configs, dedicated sync.Map

// Option makes a host's configuration available to Of until the host closes.
func Option(cfg *libp2p.Config) error { return register(&configs, cfg) }

// Dedicated marks a host that serves only its node, which may therefore do more; see nodehost.
func Dedicated(cfg *libp2p.Config) error { return register(&dedicated, cfg) }

// Of returns the configuration of h, or nil if h was created without Option. The caller must not
// modify it.
func Of(h host.Host) *libp2p.Config { return find(&configs, h) }

// IsDedicated reports whether h was created with Dedicated.
func IsDedicated(h host.Host) bool { return find(&dedicated, h) != nil }

func register(in *sync.Map, cfg *libp2p.Config) error {
	return OnCreate(cfg, func(h host.Host) (undo func()) {
		network, ok := h.Network().(*swarm.Swarm)
		if !ok {
			return func() {}
		}
		key := weak.Make(network)
		in.Store(key, cfg)
		runtime.AddCleanup(network, in.Delete, any(key)) // A host that cannot start never closes.
		return func() { in.Delete(key) }
	})
}

func find(in *sync.Map, h host.Host) *libp2p.Config {
	network, _ := h.Network().(*swarm.Swarm)
	v, _ := in.Load(weak.Make(network))
	cfg, _ := v.(*libp2p.Config)
	return cfg
}

// OnCreate has do called with the host of cfg, and its result when that closes. All options have
// been applied by then, and the function given to libp2p.Routing, which may create a node, has not
// run yet: fx runs the functions of a module before those of the application.
func OnCreate(cfg *libp2p.Config, do func(host.Host) (undo func())) error {
	return cfg.Apply(libp2p.WithFxOption(fx.Module("tapestry", fx.Invoke(func(h host.Host, lifecycle fx.Lifecycle) {
		lifecycle.Append(fx.StopHook(do(h)))
	}))))
}
