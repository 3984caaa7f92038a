package cmdline

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// SuggestCommands makes cmd and its subcommands suggest the nearest names for an unknown command.
func SuggestCommands(cmd *cobra.Command) {
	if !cmd.HasSubCommands() {
		return
	}
	cmd.SuggestionsMinimumDistance = 2
	cmd.Args = unknownCommand
	cmd.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if cmd.HasSubCommands() && cmd.Flags().NArg() > 0 { // The flag belongs to the mistyped command.
			return unknownCommand(cmd, cmd.Flags().Args())
		}
		return err
	})
	for _, sub := range cmd.Commands() {
		SuggestCommands(sub)
	}
}

func unknownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	err := fmt.Errorf("unknown command %q for %q", args[0], cmd.CommandPath())
	isOpposite := func(name string) bool { return "un"+name == args[0] }
	if names := slices.DeleteFunc(cmd.SuggestionsFor(args[0]), isOpposite); len(names) > 0 && args[0] != "" {
		err = fmt.Errorf("%w: did you mean %s?", err, strings.Join(names, " or "))
	}
	return err
}

// ShowUsage makes the commands below cmd name the arguments that they take when they refuse others.
func ShowUsage(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		ShowUsage(sub)
	}
	check := cmd.Args
	if check == nil || cmd.HasSubCommands() {
		return
	}
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if err := check(cmd, args); err != nil {
			if strings.Contains(err.Error(), "arg(s)") { // cobra's text
				err = fmt.Errorf("wrong number of arguments (%d)", len(args))
			}
			return fmt.Errorf("%w; usage: %s", err, cmd.UseLine())
		}
		return nil
	}
}
