// Package cmd has no code. Below it is the command tapestry, which parses flags and prints results.
// The work is done in apps.
//
// The command may import everything, and nothing imports it. Begin with tapestry/cli.go.
package cmd
