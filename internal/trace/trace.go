// Package trace writes the steps of all nodes of a test to one file (CONTRIBUTING.md, "Tracing a
// failed test"). Each step is written when it happens, so in virtual time the lines are in order.
//
// The variable TAPESTRY_TRACE names the file to append to, or is "-" for the test's output. It
// works in every test binary, also in other modules, and in no other program. Trace one test at a
// time. Tracing does not change a simulation, but hosts in a bubble depend on the Go scheduler, so
// their failures may take several runs to recur.
//
// A line has the virtual time in seconds, the node, a verb, the peer if there is one, and the
// fields that are not zero. A deadline counts from an hour before the start. The verbs are:
//
//	<-, ->, =>                a message is received, sent, or sent with a dial if there is no link
//	local                     a request, a notification from the host, or a message between state
//	                          machines, such as Changed for a change of the routing tables
//	deliver, event, timer     an outcome or upcall, an event for observers, an expired timer
//	dial, dialed, dial-error  the start, result and error of a dial
//	drop                      a real host has dropped a message
//
// To follow a request across nodes, grep for its object, take Call= from a line with -> or =>, and
// grep for that. Each request to a root is a call of its own. Runs and batches do not name their
// objects.
package trace

import (
	"flag"
	"fmt"
	"os"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Variable is the environment variable that selects the file to append to, or "-" for the standard
// output. Only test binaries read it.
const Variable = "TAPESTRY_TRACE"

// New returns the trace of a node, or nil if tracing is off. elapsed is the clock that all nodes
// share. The trace is safe for concurrent use if elapsed is.
func New(self idspace.ID, elapsed func() time.Duration) env.Trace {
	path := os.Getenv(Variable)
	if path == "" || flag.Lookup("test.run") == nil { // testing.Testing would link package testing into every program.
		return nil
	}
	return func(verb string, peer idspace.ID, v any) {
		if !peer.IsZero() {
			verb += " " + peer.Short()
		}
		line := fmt.Sprintf("%.6f %s %s %s\n", elapsed().Seconds(), self.Short(), verb, describe(v))
		if err := write(path, line); err != nil {
			panic(Variable + ": " + err.Error())
		}
	}
}

// BubbleTime returns the time since the start of the caller's testing/synctest bubble.
func BubbleTime() time.Duration { return time.Since(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)) }

// write opens the file for each line, so that nodes share no state and have nothing to close.
func write(path, line string) (err error) {
	f := os.Stdout
	if path != "-" {
		f, err = os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
		if err != nil {
			return err
		}
		defer f.Close()
	}
	_, err = f.WriteString(line)
	return err
}
