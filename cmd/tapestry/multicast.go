package main

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/cmdline"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

func (c *cli) multicast() *cobra.Command {
	var app, prefix string
	cmd := &cobra.Command{
		Use:   "multicast MESSAGE",
		Short: "Send a message to all nodes, or to all under an ID prefix",
		Long: `Send a message of up to 64 KiB to every node of the overlay, including this one. With --prefix,
send it only to the nodes whose ID starts with the given hex digits.

The command waits for the acknowledgements and prints how many nodes received the message and
how many handled it. The exit code is 4 if part of the overlay did not respond in time.`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if _, err := tapestry.ParsePrefix(prefix); err != nil {
				return cmdline.Usage(err)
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
			return partialError{&control.Error{Code: control.Unknown, Message: fmt.Sprintf("%s of the overlay did not respond", termui.Count(a.Failed, "part"))}}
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
