package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

func (c *cli) nodes() *cobra.Command {
	var q nodesQuestion
	cmd := &cobra.Command{
		Use:   "nodes",
		Short: "List all nodes of the overlay with what they say about themselves",
		Long: `nodes asks all nodes, and prints what each says about itself: its version, zone and mode, and
what was set with tapestry daemon --attribute NAME=VALUE. Clients of the overlay are not asked.

The exit code is 4 if a part of the overlay did not answer in time.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return q.ask(cmd, c, func(nodes []tapestry.NodeInfo) error {
				return c.print(nodes, func(w io.Writer) { nodesTable(w, nodes) })
			})
		},
	}
	q.flags(cmd)
	return cmd
}

func nodesTable(w io.Writer, nodes []tapestry.NodeInfo) {
	var names []string
	for _, n := range nodes {
		for name := range n.Attributes { // unordered: sorted below
			if !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	columns := []any{"NODE"}
	for _, name := range names {
		columns = append(columns, name)
	}
	row(w, columns...)
	for _, n := range nodes {
		columns = []any{n.ID}
		for _, name := range names {
			value := n.Attributes[name]
			if value == "" {
				value = "-"
			}
			columns = append(columns, value)
		}
		row(w, columns...)
	}
}

// nodesQuestion is a question about the attributes of all nodes.
type nodesQuestion struct {
	prefix string
	watch  bool
}

func (q *nodesQuestion) flags(cmd *cobra.Command) {
	cmd.Flags().StringVar(&q.prefix, "prefix", "", "hex digits that the IDs begin with (default: all nodes)")
	cmd.Flags().BoolVar(&q.watch, "watch", false, "ask again every two seconds until interrupted")
}

// watchEvery is how often --watch asks.
const watchEvery = 2 * time.Second

// ask gives the nodes to show, once or again and again.
func (q *nodesQuestion) ask(cmd *cobra.Command, c *cli, show func([]tapestry.NodeInfo) error) error {
	prefix, err := tapestry.ParsePrefix(q.prefix)
	if err != nil {
		return usageError{err}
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
		switch {
		case err != nil:
			return err
		case !q.watch:
			return missingParts(list)
		case !job.Sleep(cmd.Context(), watchEvery):
			return context.Cause(cmd.Context())
		}
	}
}

func missingParts(list tapestry.NodeList) error {
	if len(list.Missing) == 0 {
		return nil
	}
	first := list.Missing[0]
	return partlyError{&control.Error{Code: control.Unknown, Message: fmt.Sprintf("%s did not answer; nodes whose IDs begin with %q: %s",
		count(len(list.Missing), "part")+" of the overlay", first.Prefix, first.Reason)}}
}
