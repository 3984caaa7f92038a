//go:build !slim

package main

import (
	"os"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"

	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/simcmd"
)

// fullBuildCommands returns the commands that the slim build (-tags slim) omits.
func (c *cli) fullBuildCommands() []*cobra.Command {
	sim := simcmd.New(&c.UI)
	return []*cobra.Command{sim, c.man()}
}

// man returns the hidden command that generates manual pages from the help texts, for packaging.
func (c *cli) man() *cobra.Command {
	return &cobra.Command{
		Use:    "man DIR",
		Short:  "Write the manual pages to a directory",
		Args:   cobra.ExactArgs(1),
		Hidden: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := os.MkdirAll(args[0], 0o755); err != nil {
				return err
			}
			root := cmd.Root()
			root.DisableAutoGenTag = true
			return doc.GenManTree(root, &doc.GenManHeader{Section: "1", Source: "tapestry", Manual: "tapestry"}, args[0])
		},
	}
}
