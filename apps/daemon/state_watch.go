package daemon

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/state"
)

// stateCheckInterval is how often the daemon looks for its lock and its control socket.
const stateCheckInterval = 2 * time.Second

// watchState handles deletions from the state directory. The daemon creates the lock and the socket
// again by itself. The other files may have been deleted in order to reset the node, so only a
// reload writes them again.
func (d *Daemon) watchState() error {
	d.inventory = state.NewInventory(d.cfg.State)
	var failure atomic.Pointer[error]
	d.health.Register("state directory", func() []health.Condition {
		all := d.deletionConditions()
		if err := failure.Load(); err != nil && *err != nil {
			all = append(all, stateDeleted("lock",
				"the lock or the control socket is gone, and cannot be created: "+(*err).Error(),
				"restart the daemon"))
		}
		return all
	})
	d.retries.Go(d.verifyStore)
	d.retries.Go(func() {
		for job.Sleep(d.retries.Context(), stateCheckInterval) {
			err := d.keepLockAndSocket()
			failure.Store(&err)
		}
	})
	return nil
}

func (d *Daemon) keepLockAndSocket() error {
	renewed, err := d.inventory.KeepLock()
	if renewed {
		d.log.Warn("the lock of the state directory was deleted, and has been created again")
	}
	if err != nil { // The socket may be another daemon's by now.
		return err
	}
	return d.control.keep()
}

func (d *Daemon) deletionConditions() (all []health.Condition) {
	if d.guard.privateOverlay().External {
		d.inventory.ForgetSecret()
	}
	if names := d.inventory.Missing(); len(names) > 0 {
		all = append(all, stateDeleted("",
			"files that the next start needs have been deleted from "+d.cfg.State+": "+strings.Join(names, ", "),
			"tapestry reload     # writes them again"))
	}
	if d.inventory.HasOtherKey() {
		all = append(all, stateDeleted("key",
			"the key in "+d.cfg.State+" has been replaced, so a restart gives the node another identity",
			"unless that is intended, delete the file key, and run tapestry reload"))
	}
	if d.inventory.HasLostFolders() {
		all = append(all, stateDeleted("folders",
			"the lists of the shared folders have been deleted from "+d.cfg.State,
			"restart the daemon, and share the folders again"))
	}
	if d.inventory.HasLostStore() {
		all = append(all, stateDeleted("datastore",
			"the datastore has been deleted, so a restart forgets what the daemon publishes: "+state.StorePath(d.cfg.State),
			"save the output of tapestry objects, restart the daemon, and publish again"))
	}
	return all
}

// restoreState writes the deleted files of the state directory again, and returns their names.
func (d *Daemon) restoreState(cfg config.Config) []string {
	if cfg.SecretFile != "" && !slices.Equal(pathValues(cfg.SecretFile), pathValues(state.SecretPath(cfg.State))) {
		d.inventory.ForgetSecret()
	}
	names, err := d.inventory.Restore()
	if err != nil {
		d.log.Error("cannot restore the state directory", "error", err)
	}
	if len(names) > 0 {
		d.log.Warn("restored deleted files of the state directory", "files", names)
	}
	return names
}

// stateDeleted returns the condition for a missing part of the state directory.
func stateDeleted(subject, text, fix string) health.Condition {
	return health.Condition{Kind: "state_deleted", Subject: subject, Severity: health.Error, Text: text, Fix: fix}
}
