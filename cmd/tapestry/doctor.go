package main

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/daemon"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/doctor"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

func (c *cli) doctor() *cobra.Command {
	return &cobra.Command{
		Use:   "doctor",
		Short: "Diagnose problems with the daemon, its host and its network",
		Long: `Check the daemon, the clock, the UDP buffers, the path MTU to the seeds, the ports, the file
and memory limits, and the versions in the overlay. Each problem is followed by its fix. To
check the clock and the ports, the daemon asks a few neighbors for their time and to dial it
back.

The exit code is 0 if there are no problems, 1 if there are, and 5 if no daemon is running.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			r, readErr := c.readings(cmd)
			if readErr != nil && control.CodeOf(readErr) != control.NoDaemon {
				return readErr
			}
			all := doctor.Judge(r)
			if err := c.Print(all, func(w io.Writer) { doctor.Print(w, all) }); err != nil || readErr != nil {
				return errors.Join(err, readErr)
			}
			if n := doctor.Faults(all); n > 0 {
				return fmt.Errorf("found %s", termui.Count(n, "fault"))
			}
			return nil
		},
	}
}

// readings collects the input of the checks from the daemon. If no daemon is running, it returns
// the readings of the local host together with the NoDaemon error.
func (c *cli) readings(cmd *cobra.Command) (r doctor.Readings, err error) {
	client, err := c.client(cmd, 2*tapestry.DefaultTimeout)
	if err != nil {
		return r, err
	}
	status, err := client.Status(cmd.Context(), control.StatusRequest{})
	if control.CodeOf(err) == control.NoDaemon {
		cfg, loadErr := c.loadConfig(cmd)
		if loadErr != nil {
			return r, loadErr
		}
		return doctor.Readings{Machine: daemon.Machine(cfg)}, err
	}
	if err != nil {
		return r, err
	}
	x, err := client.Examine(cmd.Context(), control.ExamineRequest{})
	if err != nil {
		return r, explainOldDaemon(err)
	}
	nodes, err := client.Nodes(cmd.Context(), control.NodesRequest{})
	if cmd.Context().Err() != nil {
		return r, context.Cause(cmd.Context())
	}
	if err != nil { // a daemon that has not joined cannot list nodes; its status gives the reason
		nodes.Nodes = nil
	}
	return doctor.Readings{Machine: x.Machine, Daemon: &doctor.Daemon{ExamineReply: x, Status: status, Nodes: nodes.Nodes}}, nil
}

// explainOldDaemon adds advice to the error from a daemon that is too old to know the request.
func explainOldDaemon(err error) error {
	if errors.As(err, new(*control.Error)) || errors.Is(err, control.ErrOldDaemon) {
		return err
	}
	return fmt.Errorf("the daemon is older than this command: update and restart it (%w)", err)
}
