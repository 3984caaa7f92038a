// Package hostconfig carries the configuration of a libp2p host from its constructor to the node. A
// host cannot hold such a value itself.
package hostconfig

import (
	"sync"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"go.uber.org/fx"
)

// configs maps the network of each open host to its *libp2p.Config.
var configs sync.Map

// Option makes a host's configuration available to Of until the host closes.
func Option(cfg *libp2p.Config) error {
	return OnCreate(cfg, func(h host.Host) (undo func()) {
		configs.Store(h.Network(), cfg)
		return func() { configs.Delete(h.Network()) }
	})
}

// Of returns the configuration of h, or nil if h was created without Option. The caller must not
// modify it.
func Of(h host.Host) *libp2p.Config {
	v, _ := configs.Load(h.Network())
	cfg, _ := v.(*libp2p.Config)
	return cfg
}

// OnCreate has do called with the host of cfg, and its result when that closes. All options have
// been applied by then, and the function given to libp2p.Routing, which may create a node, has not
// run yet: fx runs the functions of a module before those of the application.
func OnCreate(cfg *libp2p.Config, do func(host.Host) (undo func())) error {
	return cfg.Apply(libp2p.WithFxOption(fx.Module("tapestry", fx.Invoke(func(h host.Host, life fx.Lifecycle) {
		life.Append(fx.StopHook(do(h)))
	}))))
}
