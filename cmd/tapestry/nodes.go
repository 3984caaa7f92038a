package main

import (
	"cmp"
	"context"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/apps/hostnames"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

func (c *cli) nodes() *cobra.Command {
	var q nodesOptions
	var all bool
	cmd := &cobra.Command{
		Use:   "nodes",
		Short: "List all nodes of the overlay and their attributes",
		Long: `List all nodes with their address, host name, version, zone, mode and --attribute values. Exits
with 4 if some did not respond. Warns if this node is cut off from the overlay, or if the list lacks
one of its neighbors.

With --all, list the hosts of a private overlay instead, including those that are off or removed,
with when and by which invitation they joined, and the invitations that are still valid.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if all {
				return c.listRoster(cmd)
			}
			return q.run(cmd, c, func(nodes []tapestry.NodeInfo) error {
				return c.Print(namedNodes(nodes), func(w io.Writer) { nodesTable(w, nodes) })
			})
		},
	}
	q.flags(cmd)
	cmd.Flags().BoolVar(&all, "all", false, "also list hosts that are off or removed, and the valid invitations")
	cmd.MarkFlagsMutuallyExclusive("all", "prefix")
	cmd.MarkFlagsMutuallyExclusive("all", "watch")
	return cmd
}

// A namedNode is a node in the output of nodes --json.
type namedNode struct {
	tapestry.NodeInfo
	Host string `json:"host,omitempty"`
}

func namedNodes(nodes []tapestry.NodeInfo) []namedNode {
	all := []namedNode{}
	for _, n := range nodes {
		all = append(all, namedNode{n, hostnames.NameOf(n)})
	}
	return all
}

func nodesTable(w io.Writer, nodes []tapestry.NodeInfo) {
	var names []string
	for _, n := range nodes {
		names = slices.AppendSeq(names, maps.Keys(n.Attributes)) // unordered: sorted below
	}
	slices.Sort(names)
	names = slices.Compact(names)
	if i := slices.Index(names, "host"); i >= 0 { // beside the address
		names = append(slices.Delete(names, i, i+1), "host")
	}
	columns := []any{"NODE"}
	for _, name := range names {
		columns = append(columns, strings.ToUpper(name))
	}
	termui.Row(w, append(columns, "ADDRESS")...)
	for _, n := range nodes {
		columns = []any{n.ID}
		for _, name := range names {
			value := n.Attributes[name]
			switch {
			case name == "host":
				value = hostnames.NameOf(n)
			case name == "mode" && value == tapestry.ModeServer.String(): // A server is a node that has an object.
				value = "member"
			}
			columns = append(columns, cmp.Or(value, "-"))
		}
		termui.Row(w, append(columns, cmp.Or(n.Address, "-"))...)
	}
}

// nodesOptions holds the flags that the nodes and ask commands share.
type nodesOptions struct {
	prefix string
	watch  bool
}

func (q *nodesOptions) flags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&q.prefix, "prefix", "", "node ID prefix, in hex digits (default: all nodes)")
	cmd.Flags().BoolVar(&q.watch, "watch", false, "repeat every two seconds")
}

// watchInterval is the polling interval of --watch.
const watchInterval = 2 * time.Second

// run fetches the node list and passes it to show, repeatedly with --watch.
func (q *nodesOptions) run(cmd *cobra.Command, c *cli, show func([]tapestry.NodeInfo) error) error {
	prefix, err := tapestry.ParsePrefix(q.prefix)
	if err != nil {
		return config.Usage(err)
	}
	client, err := c.client(cmd, tapestry.DefaultTimeout)
	if err != nil {
		return err
	}
	for {
		list, err := client.Nodes(cmd.Context(), control.NodesRequest{Prefix: prefix})
		if err == nil {
			err = show(list.Nodes)
		}
		if err != nil {
			return err
		}
		status, _ := client.Status(cmd.Context(), control.BriefStatus) // The list stands without it.
		if why := q.whyIncomplete(list, status); why != "" {
			c.warn("the list is incomplete: " + why)
		}
		if !q.watch {
			return missingParts(list)
		}
		if !job.Sleep(cmd.Context(), watchInterval) {
			return context.Cause(cmd.Context())
		}
	}
}

// whyIncomplete returns the evidence that list omits nodes, unless the command's error reports it.
func (q *nodesOptions) whyIncomplete(list tapestry.NodeList, s control.StatusReply) string {
	if err := missingParts(list); err != nil {
		if q.watch {
			return err.Error()
		}
		return ""
	}
	for _, c := range s.Conditions {
		if c.Kind == "isolated" || c.Kind == "cut_off" || c.Kind == "alone" || c.Kind == "minority" {
			return c.Text
		}
	}
	for _, nb := range s.Node.Neighbors {
		listed := slices.ContainsFunc(list.Nodes, func(n tapestry.NodeInfo) bool { return n.ID == nb.ID })
		if !listed && strings.HasPrefix(nb.ID.String(), strings.ToLower(q.prefix)) {
			return "it lacks the neighbor " + nb.ID.String()
		}
	}
	return ""
}

func missingParts(list tapestry.NodeList) error {
	if len(list.Missing) == 0 {
		return nil
	}
	first := list.Missing[0]
	return partialError{control.Errorf(control.Unknown, "%s did not respond; nodes with the ID prefix %q: %s",
		termui.Count(len(list.Missing), "part")+" of the overlay", first.Prefix, first.Reason)}
}
