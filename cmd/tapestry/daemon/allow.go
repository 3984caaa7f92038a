package daemon

import (
	"fmt"
	"sync/atomic"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/pnet"
)

// allowList holds the peer IDs of the members of a private overlay.
type allowList struct {
	peers atomic.Pointer[map[peer.ID]bool]
}

// has reports whether p is allowed.
func (a *allowList) has(p peer.ID) bool { return (*a.peers.Load())[p] }

// Reload rereads the allow file and disconnects the peers that were removed from it.
func (d *Daemon) Reload() error {
	if d.cfg.AllowFile == "" {
		return nil
	}
	peers, err := d.readAllowFile(d.cfg.AllowFile)
	if err != nil {
		return err
	}
	before := d.allow.peers.Swap(&peers)
	if before == nil { // first load, at startup
		return nil
	}
	for p := range *before { // unordered: the peers are independent
		if !peers[p] {
			_ = d.host.Network().ClosePeer(p) // the connection may be closed already
		}
	}
	return nil
}

// readAllowFile reads an allow file, which must list at least one peer.
func (d *Daemon) readAllowFile(path string) (peers map[peer.ID]bool, err error) {
	if peers, err = readPeers(path); err == nil && len(peers) == 0 {
		err = d.emptyAllowFileError(path)
	}
	if err != nil {
		return nil, fmt.Errorf("allow_file: %w", err)
	}
	return peers, nil
}

// emptyAllowFileError returns the error for an allow file without peers. It includes the daemon's
// own peer ID, which the user needs to fill the file.
func (d *Daemon) emptyAllowFileError(path string) error {
	key, err := openKey(d.cfg.State)
	if err != nil {
		return err
	}
	self, err := peer.IDFromPrivateKey(key)
	if err != nil {
		return err
	}
	return fmt.Errorf("%s lists no peers, so the daemon would reject every node: add the peer IDs of all nodes, one per line; its own is %v",
		path, self)
}

// privateNetwork returns the libp2p option for a private network with the pre-shared key, or a
// no-op if key is nil.
func privateNetwork(key pnet.PSK) libp2p.Option {
	if key == nil {
		return libp2p.ChainOptions()
	}
	return libp2p.PrivateNetwork(key)
}
