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
		RunE: c.withClient(reloadTimeout, func(cmd *cobra.Command, client *control.Client, _ []string) error {
			a, err := client.Reload(cmd.Context(), q)
			if q.ConfirmAccess && control.CodeOf(err) == control.NoDaemon {
				return c.dropRestriction(cmd, q.Restriction, err)
			}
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
		}),
	}
	cmd.Flags().BoolVar(&q.ConfirmAccess, "confirm-access", false, "drop the named restriction of the last run; without a name, a running daemon drops all that its settings lack")
	return cmd
}

// dropRestriction confirms the removal of a restriction while the daemon is stopped. It returns
// noDaemon if none has run in the state directory.
func (c *cli) dropRestriction(cmd *cobra.Command, name string, noDaemon error) error {
	cfg, err := c.loadConfig(cmd)
	if err != nil {
		return err
	}
	if !state.IsDir(cfg.State) {
		return noDaemon
	}
	if err := state.DropRestriction(cfg.State, name); err != nil {
		return err
	}
	reply := control.ReloadReply{Restart: []string{}, Confirmed: []string{name}}
	return c.Print(reply, func(w io.Writer) { termui.Row(w, "removal confirmed", name) })
}
