package main

import (
	"cmp"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

// listPointers implements objects --pointers.
func (c *cli) listPointers(cmd *cobra.Command, app tapestry.AppID, args []string) error {
	var q control.PointersRequest
	if len(args) > 0 {
		g, app, err := c.resolveObject(cmd, app, args[0])
		if err != nil {
			return err
		}
		q.GUID, q.App = &g, app
	}
	client, err := c.client(cmd, tapestry.DefaultTimeout)
	if err != nil {
		return err
	}
	a, err := client.Pointers(cmd.Context(), q)
	if err != nil {
		return err
	}
	fields := hostFields{}
	for i, p := range a.Pointers {
		fields[&a.Pointers[i].Host] = p.Server
	}
	c.fillHosts(fields)
	return c.Print(a, func(w io.Writer) { pointersTable(w, a) })
}

func pointersTable(w io.Writer, a control.PointersReply) {
	if len(a.Pointers) == 0 && !a.More {
		fmt.Fprintln(w, "This node stores no such pointers for other servers.")
		return
	}
	termui.Row(w, "GUID", "APPLICATION", "SERVER", "LATENCY", "EXPIRES IN", "HOST")
	for _, p := range a.Pointers {
		left := time.Duration(p.ExpiresInS * float64(time.Second)).Round(time.Second)
		termui.Row(w, p.GUID, p.App, p.Server, termui.Millis(p.LatencyMs), left, cmp.Or(p.Host, "-"))
	}
	if a.More {
		fmt.Fprintln(w, "\nThis node stores more pointers, or holds runs of many objects. Name a GUID to see its pointers.")
	}
}
