// Package cmdline holds the command-line conventions that all subcommands of tapestry share: how
// flag values are parsed, and how a wrong command line is explained.
package cmdline
