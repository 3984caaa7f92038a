package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/daemon"
	"github.com/tapestry-dolr/tapestry/internal/service/formats"
	"github.com/tapestry-dolr/tapestry/internal/service/journal"
)

// code is an exit code.
type code int

// The exit codes.
const (
	exitOK code = iota
	exitError
	exitUsage
	exitNotFound
	exitTimeout
	exitNoDaemon
)

// usageError is an error in the arguments or the settings.
type usageError struct{ error }

// Unwrap returns the cause.
func (e usageError) Unwrap() error { return e.error }

// joinError says why the daemon could not join an overlay.
type joinError struct{ error }

// Unwrap returns the cause.
func (e joinError) Unwrap() error { return e.error }

// partlyError says that some nodes have not answered. What the others have said is printed.
type partlyError struct{ error }

// Unwrap returns the cause.
func (e partlyError) Unwrap() error { return e.error }

// exitCode returns the exit code for a command that returned err.
func exitCode(err error) code {
	var usage usageError
	switch {
	case err == nil:
		return exitOK
	case errors.As(err, &usage), errors.Is(err, tapestry.ErrOption):
		return exitUsage
	}
	switch control.CodeOf(err) {
	case control.NotFound:
		return exitNotFound
	case control.Timeout, control.Unknown, control.Maybe:
		return exitTimeout
	case control.NoDaemon:
		return exitNoDaemon
	case control.BadRequest:
		return exitUsage
	}
	return exitError
}

// hint says what the user can do about err. It is empty if there is no advice.
func (c *cli) hint(err error) string {
	var usage usageError
	var join joinError
	var hidden hiddenError
	var partly partlyError
	switch {
	case errors.As(err, &partly):
		return "the result is without these nodes: try again, and compare versions (tapestry nodes)"
	case errors.As(err, &hidden):
		return "the file is there, but the daemon cannot read it: tapestry.service hides home directories and /tmp, and a container has files " +
			"of its own; copy the file to a folder that everybody can read, such as /srv, or give the daemon access to its folder (docs/operations.md)"
	case errors.As(err, &usage):
		return "see " + c.called + " --help"
	case errors.As(err, &join) && errors.Is(err, context.DeadlineExceeded):
		return "see that the seeds run and can be reached from here, or give it more time with --join-timeout"
	case errors.Is(err, daemon.ErrLocked):
		return "stop the other daemon, or give this one a --state directory of its own"
	case errors.Is(err, formats.ErrNewer), errors.Is(err, journal.ErrNewer):
		return "run the newer tapestry, or give this one a --state directory of its own"
	case errors.Is(err, daemon.ErrNoKey):
		return "start a daemon with: tapestry daemon"
	case errors.Is(err, context.Canceled):
		return ""
	}
	switch control.CodeOf(err) {
	case control.NoDaemon:
		if strings.Contains(err.Error(), syscall.EACCES.Error()) {
			return "the daemon may belong to another user: try it with sudo"
		}
		return "start a daemon with: tapestry daemon; or name its --state directory"
	case control.NotJoined:
		return "the daemon is no member of an overlay yet; see: tapestry status"
	case control.Unknown:
		return "the object may be found later: try again, or look at the search with: tapestry explain GUID"
	case control.Timeout:
		return "try again, or give it more time with --timeout"
	case control.Limit:
		return "the nodes that would store its pointers have no room for more; try again later"
	case control.Invalid:
		return "other nodes do not accept what this one signs: compare versions, and restart the daemon"
	case control.Datastore:
		return "make room on the disk, or make it writable: a running daemon then goes on by itself; " +
			"if the datastore is damaged, restore it, or move it away and publish again"
	case control.NoHandler:
		return "no program at the receiver handles messages of that application; see --app"
	case control.NoRoute:
		return "no member has this ID, or it cannot be reached; tapestry nodes lists the members"
	case control.Maybe:
		return "the message may have been handled; send it again if that does no harm"
	case control.TooLarge:
		return "messages hold up to 64 KiB; publish larger things as files"
	}
	return ""
}

// complain prints err, and what the user can do about it.
func (c *cli) complain(err error) {
	if c.json {
		name := control.CodeOf(err)
		if exitCode(err) == exitUsage {
			name = "usage"
		}
		c.printJSONTo(c.err, map[string]any{"error": map[string]any{
			"code": name, "message": err.Error(), "hint": c.hint(err),
		}})
		return
	}
	fmt.Fprintf(c.err, "tapestry: %s\n", harmless(strings.TrimPrefix(err.Error(), "tapestry: ")))
	if h := c.hint(err); h != "" {
		fmt.Fprintf(c.err, "hint: %s\n", h)
	}
}
