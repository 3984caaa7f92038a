package main

import (
	"io"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

func (c *cli) multicast() *cobra.Command {
	var app, prefix string
	cmd := &cobra.Command{
		Use:   "multicast MESSAGE",
		Short: "Send a message to all nodes, or to all under an ID prefix",
		Long: `Send up to 64 KiB to every node, including this one, and print how many received and handled it.
Exits with 4 if some did not respond.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if _, err := tapestry.ParsePrefix(prefix); err != nil {
				return config.Usage(err)
			}
			client, err := c.client(cmd, tapestry.DefaultTimeout)
			if err != nil {
				return err
			}
			a, err := client.Multicast(cmd.Context(), control.MulticastRequest{
				Prefix: prefix, App: tapestry.AppID(app), Message: args[0],
			})
			if err != nil {
				return err
			}
			if err := c.Print(a, func(w io.Writer) { multicastTable(w, a) }); err != nil || a.Failed == 0 {
				return err
			}
			return partialError{control.Errorf(control.Unknown, "%s of the overlay did not respond", termui.Count(a.Failed, "part"))}
		},
	}
	appFlag(cmd, &app)
	cmd.Flags().StringVar(&prefix, "prefix", "", "node ID prefix, in hex digits (default: all nodes)")
	return cmd
}

func multicastTable(w io.Writer, a control.MulticastReply) {
	termui.Row(w, "reached", a.Reached)
	termui.Row(w, "handled", a.Handled)
	if a.Failed > 0 {
		termui.Row(w, "failed", a.Failed)
	}
}
