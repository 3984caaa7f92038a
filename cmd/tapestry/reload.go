package main

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/state"
)

// reloadTimeout is long enough to read a few files.
const reloadTimeout = 30 * time.Second

func (c *cli) reload() *cobra.Command {
	var q control.ReloadRequest
	cmd := &cobra.Command{
		Use:   "reload [RESTRICTION]",
		Short: "Reload the daemon's configuration",
		Long: `Apply changes to services, seeds, the log level and the allow and revoked files, and to the
contents of the secret, certificate, HTTP token and IPFS auth files. The command lists what it
has applied, and what needs a restart, such as the removal of allow_file or revoked_file. It also
restores the key and other small files if they have been deleted from the state directory.

If a start would reject the configuration, the command fails and the daemon keeps the old one.
It still disconnects the nodes that the allow, revoked or secret file no longer admits, and
the callers and replicas that the valid service entries exclude.

A start or reload fails if it lacks a restriction of the last run. --confirm-access drops that
restriction, and also works while the daemon is stopped.`,
		Args: func(_ *cobra.Command, args []string) error {
			q.Restriction = strings.Join(args, " ")
			if len(args) > 0 && !q.ConfirmAccess {
				return fmt.Errorf("--confirm-access is missing: it is required to drop the restriction %q", q.Restriction)
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			if dir := c.stoppedState(cmd); q.ConfirmAccess && dir != "" {
				return c.dropRestriction(dir, q.Restriction)
			}
			client, err := c.client(cmd, reloadTimeout)
			if err != nil {
				return err
			}
			a, err := client.Reload(cmd.Context(), q)
			if err != nil && c.configErr != nil {
				return config.Usage(err)
			}
			if err != nil {
				return err
			}
			if q.Restriction != "" && len(a.Confirmed) == 0 {
				err = fmt.Errorf("nothing to confirm: the last run had no restriction %q", q.Restriction)
			}
			return cmp.Or(c.Print(a, func(w io.Writer) {
				termui.Row(w, "read again")
				termui.OptionalRow(w, "restored", termui.Lines(a.Restored))
				termui.OptionalRow(w, "applied", termui.Lines(a.Applied))
				termui.OptionalRow(w, "retrying", termui.Lines(a.Retrying))
				termui.OptionalRow(w, "restart for", termui.Lines(a.Restart))
				termui.OptionalRow(w, "removal confirmed", termui.Lines(a.Confirmed))
			}), err)
		},
	}
	cmd.Flags().BoolVar(&q.ConfirmAccess, "confirm-access", false, "drop the named restriction of the last run; without a name, a running daemon drops all that its settings lack")
	return cmd
}

// stoppedState returns the selected state directory if a daemon has run there, and none runs now.
// The settings need not be valid, because the daemon's flags may complete them.
func (c *cli) stoppedState(cmd *cobra.Command) string {
	cfg, err := c.loadConfig(cmd)
	if err != nil || !state.IsDir(cfg.State) || !noDaemonAt(selectSocket(cfg, defaultState(), serviceState)) {
		return ""
	}
	return cfg.State
}

func (c *cli) dropRestriction(dir, name string) error {
	if err := state.DropRestriction(dir, name); err != nil {
		return err
	}
	reply := control.ReloadReply{Restart: []string{}, Confirmed: []string{name}}
	return c.Print(reply, func(w io.Writer) { termui.Row(w, "removal confirmed", name) })
}
