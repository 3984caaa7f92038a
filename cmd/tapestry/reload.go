package main

import (
	"cmp"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/cmdline"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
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
the callers and replicas that the valid service entries exclude.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if q.ConfirmAccess && len(args) == 1 {
				q.Restriction, args = args[0], nil
			}
			return cobra.NoArgs(cmd, args)
		},
		RunE: c.withClient(reloadTimeout, func(cmd *cobra.Command, client *control.Client, _ []string) error {
			a, err := client.Reload(cmd.Context(), q)
			if err != nil && c.configErr != nil {
				return cmdline.Usage(err)
			}
			if err != nil {
				return err
			}
			if q.Restriction != "" && len(a.Confirmed) == 0 {
				err = fmt.Errorf("nothing to confirm: no restriction %q is missing; tapestry status names those that are", q.Restriction)
			}
			return cmp.Or(c.Print(a, func(w io.Writer) {
				termui.Row(w, "read again")
				termui.OptionalRow(w, "restored", termui.Lines(a.Restored))
				termui.OptionalRow(w, "applied", termui.Lines(a.Applied))
				termui.OptionalRow(w, "retrying", termui.Lines(a.Retrying))
				termui.OptionalRow(w, "restart for", termui.Lines(a.Restart))
				termui.OptionalRow(w, "removal confirmed", termui.Lines(a.Confirmed))
				c.droppedRow(w, a.Dropped)
			}), err)
		}),
	}
	cmd.Flags().BoolVar(&q.ConfirmAccess, "confirm-access", false, "confirm that the daemon is meant to run without the named restriction, or without all its former ones, which ends the warning")
	return cmd
}
