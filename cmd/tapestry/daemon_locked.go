package main

import (
	"context"
	"fmt"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/state"
)

// A lockedError is a state.ErrLocked, with the process that holds the lock if that is known.
type lockedError struct {
	error
	holder control.ProcessID
}

func (e lockedError) Unwrap() error { return e.error }

func (e lockedError) hint() string {
	const alternative = ", or use a different --state directory"
	if !e.holder.Visible() {
		return "stop the other daemon" + alternative
	}
	return fmt.Sprintf(`the other daemon is process %d: stop it with "tapestry stop"`, e.holder.PID) + alternative
}

// lockHolder queries the daemon that runs in cfg.State for its process. Unlike a PID file, the
// response cannot be stale.
func lockHolder(ctx context.Context, cfg config.Config) (unknown control.ProcessID) {
	key, err := state.ReadKey(cfg.State)
	if err != nil {
		return unknown
	}
	owner, err := peer.IDFromPrivateKey(key)
	if err != nil {
		return unknown
	}
	status, err := control.NewClient(runningSocket(cfg), tapestry.DefaultTimeout).Status(ctx, control.BriefStatus)
	if err != nil || status.Node.ID != tapestry.NodeIDFromPeer(owner) { // The socket may be another daemon's.
		return unknown
	}
	return status.Process
}
