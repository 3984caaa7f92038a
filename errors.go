package tapestry

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Errors returned by a node's methods, in addition to context errors. They are wrapped in an
// [*OpError]; test for them with [errors.Is].
var (
	// ErrNotFound means that the object's roots agree that it has no server. If the last server became
	// unresponsive, the error is also a [*SilentError].
	ErrNotFound = errors.New("no such object")
	// ErrUnknown means that too few of the responsible nodes replied to give a definite result. After
	// a lookup, the object may or may not exist; after an update, the update may or may not take
	// effect.
	ErrUnknown = errors.New("the object's roots could not be asked")
	// ErrNotJoined means that this node is not an active member of an overlay.
	ErrNotJoined = errors.New("not a member of an overlay")
	// ErrLeft means that this node has left its overlay, and can only be closed. It also matches
	// ErrNotJoined.
	ErrLeft = fmt.Errorf("%w: the node has left", ErrNotJoined)
	// ErrNoRoute means that a message could not be routed, or that its destination node does not
	// exist.
	ErrNoRoute = errors.New("no route")
	// ErrClosed means that this node has been closed.
	ErrClosed = errors.New("node closed")
	// ErrPayloadTooLarge means that a payload exceeds its limit, usually [MaxPayload]. Use
	// [Node.OpenStream] for larger data.
	ErrPayloadTooLarge = errors.New("payload too large")
	// ErrBusy means that this node or a peer is overloaded, and the call can be retried later. If a
	// retry delay is known, the error is also a [*BusyError].
	ErrBusy = errors.New("busy")
	// ErrNoHandler means that the destination node has no handler for the message's [AppID].
	ErrNoHandler = errors.New("no handler for the application")
	// ErrMaybeDelivered means that no reply arrived, so the message may or may not have been
	// delivered. It is safe to retry only if the message is idempotent. The error of a call that was
	// canceled or closed in flight matches it too.
	ErrMaybeDelivered = errors.New("maybe delivered: no reply came")
	// ErrNoSeeds means that the sources given to [WithSeeds] returned no node to join through.
	ErrNoSeeds = bootstrap.ErrNoSeeds
	// ErrNotAdmitted means that a join failed because this node and a seed have no secret in common.
	// See [WithSecret].
	ErrNotAdmitted = bootstrap.ErrNotAdmitted
	// ErrOption means that an option or argument is invalid.
	ErrOption = errors.New("invalid option")
	// ErrDraining means that [Node.Drain] has been called. The node cannot publish until it is
	// restarted.
	ErrDraining = errors.New("the node drains: it publishes nothing until it is started again")
	// ErrLimit means that the nodes that would store the object have reached a limit. If they reported
	// details, the error is also a [*LimitError].
	ErrLimit = errors.New("limit reached")
	// ErrInvalid means that a record is invalid, or was rejected by the nodes that would store it.
	ErrInvalid = errors.New("record not accepted")
	// ErrNoLeader means that no node holds the leader lease of a [Register].
	ErrNoLeader = errors.New("no leader")
	// ErrDatastore means that the datastore (see [WithDatastore]) could not be read or written. The
	// call had no effect.
	ErrDatastore = records.ErrDatastore
)

// indeterminate wraps the error of an update with an unknown outcome, so that it matches
// ErrUnknown.
type indeterminate struct{ error }

func (indeterminate) Is(target error) bool { return target == ErrUnknown }
func (e indeterminate) Unwrap() error      { return e.error }

// A HandlerError is the text of an error returned by the remote [Handler] of a message.
type HandlerError string

// Error returns the text, prefixed with "handler: ".
func (e HandlerError) Error() string { return "handler: " + string(e) }

// A BusyError is an [ErrBusy] with a retry delay.
type BusyError struct {
	RetryAfter time.Duration // includes jitter, so that callers do not all retry together
}

// Error returns a message that includes the retry delay.
func (e *BusyError) Error() string {
	return fmt.Sprintf("%v, try again in %v", ErrBusy, e.RetryAfter.Round(time.Millisecond))
}

// Unwrap returns ErrBusy.
func (e *BusyError) Unwrap() error { return ErrBusy }

// A SilentError reports that an object's last server became unresponsive without withdrawing the
// object. The object reappears if the server recovers. The error wraps [ErrNotFound], or
// [ErrUnknown] if the failure is too recent for all roots to have noticed.
type SilentError struct {
	Server ID        // the last known server
	Since  time.Time // when the server was last seen
	Unsure bool      // other servers may exist, because not all roots have a definite result yet
}

// Error returns a message with the server's ID and the time it was last seen.
func (e *SilentError) Error() string {
	return fmt.Sprintf("its last server, %s, has not answered since %s", e.Server, e.Since.Format("2006-01-02 15:04:05 MST"))
}

// Unwrap returns ErrUnknown if Unsure is set, and ErrNotFound otherwise.
func (e *SilentError) Unwrap() error {
	if e.Unsure {
		return ErrUnknown
	}
	return ErrNotFound
}

// A LimitError is an [ErrLimit] that lists the limits that were reached.
type LimitError struct {
	Refusals   []LimitRefusal
	RetryAfter time.Duration // shortest retry delay reported, or 0 if there is none
}

// A LimitRefusal describes a node that refused to store an object: one of its roots, or this node.
type LimitRefusal struct {
	By         ID
	Limit      string        // description of the limit, or "not said which" if the node does not report it
	RetryAfter time.Duration // 0 if the node reported none
}

// Error returns a message with the nodes, their limits, and the retry delay or else the setting
// to change.
func (e *LimitError) Error() string {
	var b strings.Builder
	b.WriteString(ErrLimit.Error())
	for i, r := range e.Refusals {
		fmt.Fprintf(&b, "%s %s (%s)", [...]string{": by", ", by"}[min(i, 1)], r.By.Short(), r.Limit)
	}
	if e.RetryAfter > 0 {
		fmt.Fprintf(&b, "; try again in %v", e.RetryAfter.Round(time.Millisecond))
	} else if len(e.Refusals) > 0 && limitSettings[e.Refusals[0].Limit] != "" {
		b.WriteString("; raise " + limitSettings[e.Refusals[0].Limit])
	}
	return b.String()
}

// limitSettings maps each LimitRefusal.Limit to the settings that can cause it.
var limitSettings = map[string]string{
	env.LimitOf(wire.Limit_LIMIT_SERVER).String(): "--max-pointer-memory, or --max-server-pointers if it is set, on that node (WithLimits)",
	env.LimitOf(wire.Limit_LIMIT_NODE).String():   "--max-pointers on that node (WithLimits)",
	env.LimitOf(wire.Limit_LIMIT_BYTES).String():  "--max-pointer-memory, or --max-pointer-bytes if it is set, on that node (WithLimits)",
	env.LimitOf(wire.Limit_LIMIT_PEER).String():   "--max-pointer-memory, or --max-pointers if it is set, on that node (WithLimits)",
	env.LimitServed.String():                      "--max-published (WithLimits)",
}

// Unwrap returns ErrLimit.
func (e *LimitError) Unwrap() error { return ErrLimit }

func limitError(o *env.Outcome) error {
	if len(o.Refused) == 0 && o.RetryAfter == 0 {
		return ErrLimit
	}
	e := &LimitError{RetryAfter: o.RetryAfter}
	for _, r := range o.Refused {
		e.Refusals = append(e.Refusals, LimitRefusal{r.By, r.Limit.String(), r.RetryAfter})
		if r.RetryAfter > 0 && (e.RetryAfter == 0 || r.RetryAfter < e.RetryAfter) {
			e.RetryAfter = r.RetryAfter
		}
	}
	return e
}

// An OpError records the operation that failed, and the object or node that it concerned.
type OpError struct {
	Op  string // "join", "publish", "locate", …
	ID  ID     // the object or node; zero if there is none
	Err error  // an Err value of this package, a context error, or another cause
}

// Error returns the operation, the ID if there is one, and the cause.
func (e *OpError) Error() string {
	op := e.Op
	if !e.ID.IsZero() {
		op += " " + e.ID.String()
	}
	// errors.Join separates errors with newlines, which would split a log entry.
	return fmt.Sprintf("tapestry: %s: %s", op, strings.ReplaceAll(e.Err.Error(), "\n", "; "))
}

// Unwrap returns the cause.
func (e *OpError) Unwrap() error { return e.Err }

// datastoreError marks err as an ErrDatastore.
func datastoreError(err error) error { return fmt.Errorf("%w: %w", ErrDatastore, err) }

// checkApp returns an error if the AppID is empty, too long or not valid UTF-8.
func checkApp(op string, key pointers.Key) error {
	if key.App != "" && key.Valid() {
		return nil
	}
	return &OpError{Op: op, ID: key.GUID, Err: fmt.Errorf("%w: application ID of %d bytes: want 1 to %d bytes of UTF-8",
		ErrOption, len(key.App), wire.MaxApp)}
}

// statusErrors maps the status of a failed core request to its error.
var statusErrors = map[env.Status]error{
	env.Absent:         ErrNotFound,
	env.Unknown:        ErrUnknown,
	env.NotJoined:      ErrNotJoined,
	env.NoRoute:        ErrNoRoute,
	env.NoHandler:      ErrNoHandler,
	env.Busy:           ErrBusy,
	env.TooLarge:       ErrPayloadTooLarge,
	env.TimedOut:       context.DeadlineExceeded,
	env.MaybeDelivered: ErrMaybeDelivered,
	env.Invalid:        ErrInvalid,
	env.Draining:       ErrDraining,
}

// outcomeError returns the error for an outcome, or nil if its status is env.OK.
func outcomeError(o *env.Outcome) error {
	if o.Status == env.OK {
		return nil
	}
	if o.Status == env.Busy && o.RetryAfter > 0 {
		return &BusyError{o.RetryAfter}
	}
	if o.Status == env.Limit {
		return limitError(o)
	}
	if !o.Silent.Server.IsZero() {
		return &SilentError{Server: o.Silent.Server, Since: time.Now().Add(-o.Silent.For), Unsure: o.Status == env.Unknown}
	}
	err, ok := statusErrors[o.Status]
	switch {
	case !ok:
		return fmt.Errorf("ended with status %v", o.Status)
	case o.Error != "":
		return fmt.Errorf("%w: %s", err, o.Error)
	}
	return err
}
