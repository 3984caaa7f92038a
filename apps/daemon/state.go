package daemon

import (
	"context"

	"github.com/libp2p/go-libp2p/core/crypto"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/state"
)

// ErrLocked means that another daemon or program is using the state directory.
var ErrLocked = state.ErrLocked

// ErrNoKey means that the state directory has no key because no daemon has run there yet.
var ErrNoKey = state.ErrNoKey

// ReadKey reads the node's private key from the state directory dir.
func ReadKey(dir string) (crypto.PrivKey, error) { return state.ReadKey(dir) }

// CreateKey is like ReadKey, but creates the state directory and the key if they are missing.
func CreateKey(dir string) (crypto.PrivKey, error) {
	if dir == "" {
		return nil, config.ErrNoState
	}
	return state.CreateKey(dir)
}

// openStore opens the datastore, which holds the state that survives a restart, and completes the
// state directory. Of its writes, only that of a new key must succeed.
func (d *Daemon) openStore() (err error) {
	if _, err := state.OpenKey(d.cfg.State); err != nil {
		return err
	}
	d.store, err = state.OpenStore(d.cfg.State, func(error) {}) // The node reports a condition.
	if err != nil {
		return err
	}
	if err := d.keepNetwork(d.store); err != nil {
		return err
	}
	save := func() error { return state.Stamp(d.cfg.State) }
	if d.guard.private.RecoverNetwork(d.store, d.cfg.Network, tapestry.DefaultNetwork) {
		d.cfg.Network = d.guard.private.Network
		d.log.Warn(state.OverlayFile+" was lost: the daemon stays in the network of its datastore", "network", d.cfg.Network)
		save = d.guard.private.SaveInfo
	}
	return d.writes.writeOrRetry("the state directory", func() error {
		d.guard.reloadMu.Lock()
		defer d.guard.reloadMu.Unlock()
		return save()
	})
}

// inheritNeighbors keeps a daemon with a new key in the overlay of its state directory. Seeds and a
// new token take precedence, because they may lead to another overlay, which must stay separate.
func (d *Daemon) inheritNeighbors() error {
	if len(d.initial.seeds) > 0 || d.guard.private.Unconfirmed {
		return nil
	}
	return records.InheritNeighbors(context.Background(), d.store, d.cfg.Network, records.IDOf(d.host.ID()))
}
