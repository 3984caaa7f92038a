// Package cmdline holds the command-line conventions that all subcommands of tapestry share: how
// flag values are parsed, and how an error is marked as a usage error.
package cmdline
