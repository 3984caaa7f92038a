package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

func (c *cli) invite() *cobra.Command {
	var q control.InviteRequest
	cmd := &cobra.Command{
		Use:        "invite",
		SuggestFor: []string{"token"},
		Short:      "Print the command with which another host joins",
		Long: `Print a command with which other hosts join this private overlay. Any member can invite. The
token contains the overlay's name, its secret and some members' addresses. Treat it like a
password: it is valid until the secret is rotated.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			client, err := c.client(cmd, tapestry.DefaultTimeout)
			if err != nil {
				return err
			}
			a, err := client.Invite(cmd.Context(), q)
			if err == nil && a.Isolated {
				fmt.Fprintln(c.Err, "Warning: this daemon has lost its overlay, so the token may be out of date. See tapestry status.")
			}
			switch {
			case control.CodeOf(err) == control.NoDaemon:
				return err
			case err != nil:
				return explainOldDaemon(err)
			case c.JSON:
				return termui.WriteJSON(c.Out, a)
			case !a.Public && len(q.Addresses) == 0:
				fmt.Fprintf(c.Err, "The token works for hosts that can reach %s. For others, add --address with a member's public address.\n",
					strings.Join(a.Addresses, " or "))
			}
			_, err = fmt.Fprintln(c.Out, "tapestry daemon --join", a.Token)
			return err
		},
	}
	cmd.Flags().StringArrayVar(&q.Addresses, "address", nil,
		"HOST or HOST:PORT at which the new host reaches a member; repeatable (default: the best addresses of this daemon and its neighbors)")
	return cmd
}

func (c *cli) join() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "join TOKEN",
		Short: "Run a node of a private overlay",
		Long: `The same as "tapestry daemon --join TOKEN"; later starts need only "tapestry daemon".
TAPESTRY_JOIN or --join-file keeps the token out of process lists.`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				if err := cmd.Flags().Set("join", args[0]); err != nil {
					return err
				}
			}
			return c.runDaemon(cmd)
		},
	}
	daemonFlags(cmd.Flags())
	return cmd
}
