package main

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

// drainTimeout is long enough to withdraw a million objects.
const drainTimeout = 5 * time.Minute

func (c *cli) drain() *cobra.Command {
	return &cobra.Command{
		Use:   "drain",
		Short: "Withdraw all objects before a shutdown, but keep routing",
		Long: `Withdraw all objects until the next restart, but keep routing for other nodes. Run this before
stopping a busy daemon.`,
		Args: cobra.NoArgs,
		RunE: c.withClient(drainTimeout, func(cmd *cobra.Command, client *control.Client, _ []string) error {
			bar := c.NewBar()
			a, err := client.Drain(bar.Watch(cmd.Context()), control.DrainRequest{})
			bar.Clear()
			if err != nil {
				return err
			}
			if err := c.Print(a, func(w io.Writer) {
				termui.Row(w, "withdrawn", a.Done)
				for _, f := range a.Failed {
					termui.Rowf(w, "failed", "%s: %s", f.GUID, f.Reason)
				}
			}); err != nil {
				return err
			}
			if failed := len(a.Failed) + a.More; failed > 0 {
				return fmt.Errorf("%d of %d objects were not withdrawn: try again", failed, failed+a.Done)
			}
			return nil
		}),
	}
}
