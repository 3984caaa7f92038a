//go:build slim

package main

import (
	"errors"

	"github.com/spf13/cobra"
)

// fullBuildCommands returns stubs for the commands that the slim build omits. They tell the user
// where to get the full binary.
func (c *cli) fullBuildCommands() []*cobra.Command {
	return []*cobra.Command{omitted("sim"), omitted("man")}
}

func omitted(name string) *cobra.Command {
	return &cobra.Command{
		Use:                name,
		Hidden:             true,
		DisableFlagParsing: true,
		RunE:               func(*cobra.Command, []string) error { return errSlim },
	}
}

var errSlim = errors.New("not available in the slim build, which packages and containers ship; get the full build from the release archive " +
	"tapestry-VERSION-SYSTEM-CHIP or with: go install github.com/tapestry-dolr/tapestry/cmd/tapestry@latest")

// condition is a stub: the slim build does not support "where" clauses (see ask_where.go).
type condition struct{}

func parseCondition(string) (*condition, []string, error) { return nil, nil, errSlim }

func (*condition) matches(map[string]string) (bool, error) { return false, errSlim }
