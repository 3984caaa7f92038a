package main

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

func (c *cli) objects() *cobra.Command {
	var cids, pointers bool
	var app string
	cmd := &cobra.Command{
		Use:   "objects [--pointers [GUID]]",
		Short: "List the files that this daemon publishes",
		Long: `List the published files and whether they can be served. If a file was modified or deleted, publish
it again or unpublish it. If it is in a shared folder, share the folder again.

A shared folder is "incomplete" if some files cannot be served. If none can, it is "gone", and
withdrawn until they return. A file is "stalled" while its disk does not respond, and "pending"
until the daemon has announced it. Other hosts find any file only after the daemon has joined.

With --pointers, list instead up to 1,000 of the pointers that this node stores for other servers,
or those to one object or service. An object's pointers are sorted by the latency to their servers.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if pointers {
				return cobra.MaximumNArgs(1)(cmd, args)
			}
			return cobra.NoArgs(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if pointers {
				return c.listPointers(cmd, tapestry.AppID(app), args)
			}
			client, err := c.client(cmd, 0)
			if err != nil {
				return err
			}
			a, err := client.Status(cmd.Context(), control.StatusRequest{Files: true})
			if err != nil {
				return err
			}
			slices.SortFunc(a.Objects, func(x, y control.Object) int {
				return cmp.Or(cmp.Compare(cmp.Or(x.Folder, x.Path), cmp.Or(y.Folder, y.Path)), bytes.Compare(x.GUID[:], y.GUID[:]))
			})
			return c.Print(a.Objects, func(w io.Writer) { objectsTable(w, a, cids) })
		},
	}
	cmd.Flags().BoolVar(&cids, "cid", false, "show CIDs instead of GUIDs")
	cmd.Flags().BoolVar(&pointers, "pointers", false, "list the pointers that this node stores for others")
	cmd.MarkFlagsMutuallyExclusive("cid", "pointers")
	appFlag(cmd, &app)
	return cmd
}

func objectsTable(w io.Writer, a control.StatusReply, cids bool) {
	column := "GUID"
	if cids {
		column = "CID"
	}
	termui.Row(w, column, "SIZE", "STATE", "FILE")
	files := map[string]bool{}
	for _, o := range a.Objects {
		name := o.GUID.String()
		files[name] = true
		if cids {
			name = cmp.Or(o.CID, "-")
		}
		termui.Row(w, name, termui.Size(o.Size), o.State, objectText(o))
	}
	if others := a.Node.Published - len(files); others > 0 {
		fmt.Fprintf(w, "\nBesides, it publishes %s for other programs.\n", termui.Count(others, "object"))
	}
}

// objectText returns the path under which the user knows an object.
func objectText(o control.Object) string {
	if o.Missing > 0 {
		return fmt.Sprintf("%s (folder, lacks %s)", fileText(o.Folder), termui.Count(o.Missing, "file"))
	}
	if o.Folder != "" {
		return fileText(o.Folder) + " (folder)"
	}
	return fileText(o.Path)
}
