package daemon

import (
	"github.com/libp2p/go-libp2p"
	"github.com/multiformats/go-multiaddr"
)

// announceOption makes the host advertise the configured addresses in place of its listen
// addresses.
func (d *Daemon) announceOption() (libp2p.Option, error) {
	addrs, err := d.cfg.Announced()
	if err != nil || len(addrs) == 0 {
		return libp2p.ChainOptions(), err
	}
	return libp2p.AddrsFactory(func([]multiaddr.Multiaddr) []multiaddr.Multiaddr { return addrs }), nil
}
