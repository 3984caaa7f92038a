package daemon

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/state"
	"github.com/tapestry-dolr/tapestry/internal/state/ldbstore"
)

// StoreConditions reads the datastore of a daemon that is not running, and reports its damage.
func StoreConditions(dir string) []health.Condition {
	view, err := ldbstore.OpenView(state.StorePath(dir))
	if err == nil {
		defer view.Close()
		err = ldbstore.Verify(context.Background(), view)
	}
	return damageConditions(dir, err)
}

func damageConditions(dir string, err error) []health.Condition {
	if !errors.Is(err, ldbstore.ErrDamaged) {
		return nil
	}
	return []health.Condition{{Kind: "datastore_damaged", Severity: health.Error, Text: state.StorePath(dir) + ": " + err.Error()}}
}

// verifyStore reads the whole datastore now and about hourly, or less often if that takes seconds.
// Damage then becomes a condition while the operator can still list what the daemon publishes.
func (d *Daemon) verifyStore() {
	var latest atomic.Pointer[error]
	latest.Store(new(error))
	d.health.Register("datastore", func() []health.Condition { return damageConditions(d.cfg.State, *latest.Load()) })
	ctx := d.retries.Context()
	for rest := time.Duration(0); job.Sleep(ctx, rest); {
		began := time.Now()
		latest.Store(new(ldbstore.Verify(ctx, d.store)))
		rest = max(time.Hour, 1000*time.Since(began))
	}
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
	recovered, err := d.guard.private.RecoverNetwork(d.store, d.cfg.Network, tapestry.DefaultNetwork)
	if err != nil {
		return err
	}
	if recovered {
		d.cfg.Network = d.guard.private.Network
		d.log.Warn(state.OverlayFile+" was lost: the daemon stays in the network of its datastore", "network", d.cfg.Network)
		save = d.guard.private.SaveInfo
	}
	return d.guard.persist("the state directory", save)
}

// inheritNeighbors keeps a daemon with a new key in the overlay of its state directory. Seeds and a
// new token take precedence, because they may lead to another overlay, which must stay separate.
func (d *Daemon) inheritNeighbors() error {
	if len(d.initial.seeds) > 0 || d.guard.private.Unconfirmed {
		return nil
	}
	return records.InheritNeighbors(context.Background(), d.store, d.cfg.Network, records.IDOf(d.host.ID()))
}
