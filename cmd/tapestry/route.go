package main

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/hostnames"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

func (c *cli) route() *cobra.Command {
	var app string
	var node, surrogate, raced bool
	cmd := &cobra.Command{
		Use:   "route GUID|NODE MESSAGE",
		Short: "Send a message to an object's nearest server, or to a node",
		Long:  `Send up to 64 KiB to an object's nearest server or to a node, at most once, and print the reply. NODE is a host name or an ID, as for ping; a complete node ID needs --node.`,
		Args:  cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if node && surrogate {
				return config.Usagef("--node and --surrogate are mutually exclusive")
			}
			if raced && (node || surrogate) {
				return config.Usagef("--raced applies only to messages to objects")
			}
			client, err := c.client(cmd, tapestry.DefaultTimeout)
			if err != nil {
				return err
			}
			to, target, err := parseTarget(tapestry.AppID(app), args[0])
			if err != nil && !surrogate && !raced {
				target = control.ToNode
				to, err = resolveTarget(cmd.Context(), client, args[0], err)
			}
			switch {
			case err != nil:
				return err
			case surrogate:
				target = control.ToSurrogate
			case node:
				target = control.ToNode
			}
			q := control.RouteRequest{To: to, Target: target, App: tapestry.AppID(app), Message: args[1], Raced: raced}
			a, err := client.Route(cmd.Context(), q)
			if target == control.ToObject && control.CodeOf(err) == control.NotFound && strings.EqualFold(args[0], to.String()) {
				return fmt.Errorf("%w; if this is the ID of a node, add --node", err)
			}
			if err != nil {
				return err
			}
			names := c.hostNames(append(a.Path, a.Replica.ID)...)
			a.Replica.Host = names[a.Replica.ID]
			return c.Print(a, func(w io.Writer) { routeTable(w, a, names) })
		},
	}
	appFlag(cmd, &app)
	cmd.Flags().BoolVar(&node, "node", false, "send to the node with this ID")
	cmd.Flags().BoolVar(&surrogate, "surrogate", false, "send to the node responsible for this ID (its root)")
	cmd.Flags().BoolVar(&raced, "raced", false, "use several paths; faster, but several servers may receive the message")
	return cmd
}

// parseTarget parses the destination of a message. A peer ID denotes a node. 40 hex digits denote
// an object, unless a flag overrides that later. Anything else must be another form of object ID,
// such as a CID.
func parseTarget(app tapestry.AppID, text string) (tapestry.ID, control.Target, error) {
	inner := input.Identifier(text)
	if id, err := tapestry.ParseID(inner); err == nil {
		return id, control.ToObject, nil
	}
	if id, ok := hostnames.ParseIdentity(text); ok {
		return id, control.ToNode, nil
	}
	id, err := parseGUID(app, text)
	return id, control.ToObject, err
}

// resolveTarget looks for a node after parseTarget has rejected text with the error invalid.
func resolveTarget(ctx context.Context, client *control.Client, text string, invalid error) (tapestry.ID, error) {
	id, err := resolveNode(ctx, client, text)
	if err != nil && control.CodeOf(err) != control.BadRequest { // That one is an ambiguous name.
		err = fmt.Errorf("%w, and %v", invalid, err)
	}
	return id, err
}

func routeTable(w io.Writer, a control.RouteReply, names map[tapestry.ID]string) {
	termui.Row(w, "reply", a.Reply)
	termui.Row(w, "from", hostnames.Label(a.Replica.ID, a.Replica.Host))
	termui.Row(w, "rtt", termui.Millis(a.RTTMs))
	termui.Row(w, "hops", a.Hops)
	for i, id := range a.Path {
		termui.Row(w, map[bool]string{true: "path", false: ""}[i == 0], hostnames.Label(id, names[id]))
	}
}
