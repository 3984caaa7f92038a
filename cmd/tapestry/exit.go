package main

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"syscall"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
	"github.com/tapestry-dolr/tapestry/internal/base/formats"
	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/journal"
	"github.com/tapestry-dolr/tapestry/internal/state/ldbstore"
	"github.com/tapestry-dolr/tapestry/internal/state/token"
)

// code is a process exit code.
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

// joinError marks a daemon's failure to join the overlay.
type joinError struct{ error }

// Unwrap returns the underlying error.
func (e joinError) Unwrap() error { return e.error }

// partialError marks a partial result: some nodes did not respond, and the responses of the others
// were printed.
type partialError struct{ error }

// Unwrap returns the underlying error.
func (e partialError) Unwrap() error { return e.error }

// exitCode maps a command's error to its exit code.
func exitCode(err error) code {
	switch {
	case err == nil:
		return exitOK
	case config.IsUsage(err), errors.Is(err, tapestry.ErrOption):
		return exitUsage
	case errors.Is(err, tapestry.ErrNotAdmitted): // also if other seeds have timed out
		return exitError
	}
	switch control.CodeOf(err) {
	case control.NotFound, control.NotNearby:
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

// hint returns advice on how to resolve err, or "" if there is none.
func (c *cli) hint(err error) string {
	var locked lockedError
	switch {
	case errors.As(err, new(partialError)):
		return "the result omits those nodes; try again, or check them with: tapestry doctor"
	case errors.As(err, new(inaccessibleError)):
		return "the file exists, but the daemon cannot read it: tapestry.service hides home directories and /tmp, and a container has its own " +
			"file system; give the daemon access to the file and its directory, or run a daemon as the file's owner (docs/operations/install.md#files-in-home-directories)"
	case config.IsUsage(err):
		return "see " + c.commandPath + " --help"
	case errors.Is(err, tapestry.ErrNotAdmitted):
		return "run tapestry invite at a member of the overlay, and use the command that it prints; in a locked overlay, only the signer can invite"
	case errors.As(err, new(joinError)) && errors.Is(err, context.DeadlineExceeded):
		return "check that the seeds are running and reachable, or increase --join-timeout"
	case errors.As(err, &locked):
		return locked.hint()
	case errors.Is(err, formats.ErrNewer), errors.Is(err, journal.ErrNewer):
		return "run the newer tapestry, or use a different --state directory"
	case errors.Is(err, context.Canceled):
		return ""
	}
	switch control.CodeOf(err) {
	case control.NoDaemon:
		if strings.Contains(err.Error(), syscall.EACCES.Error()) {
			return "the daemon may belong to another user: try it with sudo; to get and share files as yourself, put TAPESTRY_JOIN=TOKEN " +
				"(from sudo tapestry invite) into ~/.config/tapestry/tapestry.env, and run: systemctl --user enable --now tapestry"
		}
		if c.commandPath == "tapestry stop" {
			return "select a running daemon with --state"
		}
		return "start a daemon with: tapestry daemon; to join an overlay, add --join TOKEN; or select a running one with --state"
	case control.NotJoined:
		return "the daemon has not joined an overlay yet; see: tapestry status"
	case control.Unknown:
		return "the object may still exist: try again, or trace the lookup with: tapestry explain GUID"
	case control.Timeout:
		if strings.Contains(err.Error(), "repair the disk") { // A longer timeout would not help.
			return ""
		}
		return "try again, or increase --timeout"
	case control.Limit:
		return "raise the limit on the node that refused, or withdraw objects; tapestry status shows what a node uses"
	case control.Invalid:
		return "other nodes reject this node's signed records: compare versions, and restart the daemon"
	case control.Datastore:
		if strings.Contains(err.Error(), ldbstore.ErrDamaged.Error()) { // It has its own advice.
			return ""
		}
		return health.WriteFix(err) + "; if the datastore is corrupt, restore it, or move it away and publish again"
	case control.NoHandler:
		return "the receiver has no handler for this application; see --app"
	case control.NoRoute:
		return "no node has this ID, or it is unreachable; list the nodes with: tapestry nodes"
	case control.Maybe:
		return "the message may have been delivered; resend it only if it is idempotent"
	case control.TooLarge:
		return "messages are limited to 64 KiB; publish larger data as files"
	}
	return ""
}

// goOption matches the Go option, and its argument, in the text of a tapestry.ErrOption.
var goOption = regexp.MustCompile(`invalid option: (?:With)?(Network|Zone|MaxLinks|Guests|Limits?)(?:\((.*?)\))?: `)

// withoutGoOption rewrites, for example, "WithMaxLinks(1)" as "max links 1" in an error message.
func withoutGoOption(text string) string {
	return goOption.ReplaceAllStringFunc(text, func(match string) string {
		m := goOption.FindStringSubmatch(match)
		name := strings.ToLower(strings.Replace(m[1], "Max", "max ", 1))
		return "invalid option: " + strings.TrimSpace(name+" "+m[2]) + ": "
	})
}

// printError prints err and its hint to standard error.
func (c *cli) printError(err error) {
	text := c.annotate(token.Redact(withoutGoOption(err.Error())))
	if c.JSON {
		name := control.CodeOf(err)
		if exitCode(err) == exitUsage {
			name = "usage"
		}
		termui.WriteJSON(c.Err, map[string]any{"error": map[string]any{
			"code": name, "message": text, "hint": c.hint(err),
		}})
		return
	}
	fmt.Fprintf(c.Err, "tapestry: %s\n", termui.Escape(strings.TrimPrefix(text, "tapestry: ")))
	if h := c.hint(err); h != "" {
		fmt.Fprintf(c.Err, "hint: %s\n", c.withState(h))
	}
}
