package main

import (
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
	return &cobra.Command{
		Use:   "reload",
		Short: "Reload the daemon's configuration",
		Long: `Apply changes to services, seeds and the log level, and to the contents of the secret, allow,
certificate, revoked, HTTP token and IPFS auth files. The command lists what it has applied,
and what needs a restart.

If a start would reject the configuration, the command fails and the daemon keeps the old one.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			client, err := c.client(cmd, reloadTimeout)
			if err != nil {
				return err
			}
			a, err := client.Reload(cmd.Context(), control.ReloadRequest{})
			if err != nil && c.configErr != nil {
				return cmdline.Usage(err)
			}
			if err != nil {
				return err
			}
			return c.Print(a, func(w io.Writer) {
				termui.Row(w, "read again")
				if len(a.Applied) > 0 {
					termui.Row(w, "applied", termui.Lines(a.Applied))
				}
				if len(a.Retrying) > 0 {
					termui.Row(w, "retrying", termui.Lines(a.Retrying))
				}
				if len(a.Restart) > 0 {
					termui.Row(w, "restart for", termui.Lines(a.Restart))
				}
			})
		},
	}
}
