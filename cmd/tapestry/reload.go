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
		Long: `Make the daemon reread its config file and the files given by --secret-file (or the secret in
the state directory), --allow-file, --certificate-file, --revoked-file, --http-token-file and
--ipfs-auth-file. Changes to the contents of those files take effect immediately, as do changes
to expose, connect, proxy and proxy_names. Other changes need a restart, and the command lists them.

If the new configuration is invalid, the command fails and the daemon keeps the old one.`,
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
				if len(a.Restart) > 0 {
					termui.Row(w, "restart for", termui.Lines(a.Restart))
				}
			})
		},
	}
}
