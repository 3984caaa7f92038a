// Command tapestry runs and controls an overlay node. It publishes files, locates and fetches the
// nearest copy, and sends messages to objects and nodes.
//
// Every subcommand accepts --json. Results go to standard output, everything else to standard
// error. The exit code is 0 (success), 1 (error), 2 (usage), 3 (not found), 4 (timeout,
// indeterminate result, or no server responds) or 5 (no daemon).
//
// This package only parses arguments and prints results, with one file per subcommand. Most
// subcommands call a running daemon (package daemon) through its control API (package control).
package main

import (
	"os"
	"runtime"

	"github.com/tapestry-dolr/tapestry/internal/base/health"
)

// The main thread does no work. Linux delivers signals to it by preference, and SIGTERM would stay
// pending while it waits for a hung mount.
func init() { runtime.LockOSThread() }

func main() {
	health.OmitGoAdvice()
	args := hideTokens(os.Args[1:])
	status := make(chan int)
	go func() { status <- run(args) }()
	os.Exit(<-status)
}
