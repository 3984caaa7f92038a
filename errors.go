package tapestry

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p/bootstrap"
)

// Errors returned by a node's methods, in addition to context errors. They are wrapped in an
// [*OpError]; test for them with [errors.Is]. The error of a call that has timed out also
// matches [context.DeadlineExceeded].
var (
	// ErrNotFound means that the object's roots agree that it has no server. If the last server became
	// unresponsive, the error is also a [*SilentError].
	ErrNotFound = overlay.ErrNotFound
	// ErrNotNearby means that a call with [Within] or [OnlyWithin] has found no server that near. It
	// does not match ErrNotFound, because the roots were not asked.
	ErrNotNearby = overlay.ErrNotNearby
	// ErrUnknown means that too few of the responsible nodes replied to give a definite result, or
	// that they may be cut off from the rest of the overlay
	// (docs/library/calls.md#absent-or-unknown). After a lookup, the object may or may not exist;
	// after an update, the update may or may not take effect.
	ErrUnknown = overlay.ErrUnknown
	// ErrNotJoined means that this node is not an active member of an overlay.
	ErrNotJoined = overlay.ErrNotJoined
	// ErrLeft means that this node has left its overlay, and can only be closed. It also matches
	// ErrNotJoined.
	ErrLeft = overlay.ErrLeft
	// ErrNoRoute means that a message could not be routed, or that its destination node does not
	// exist.
	ErrNoRoute = overlay.ErrNoRoute
	// ErrClosed means that this node has been closed.
	ErrClosed = overlay.ErrClosed
	// ErrPayloadTooLarge means that a payload exceeds its limit, usually [MaxPayload]. Use
	// [Node.OpenStream] for larger data.
	ErrPayloadTooLarge = overlay.ErrPayloadTooLarge
	// ErrBusy means that this node or a peer is overloaded, or that every server has declined the
	// message (see [ErrDeclined]). A retry is safe, but does not help while the servers keep
	// declining. If a retry delay is known, the error is also a [*BusyError]. [Node.Join] returns
	// ErrBusy if the node is already joining or has joined.
	ErrBusy = overlay.ErrBusy
	// ErrNoHandler means that the destination node has no handler for the message's [AppID].
	ErrNoHandler = overlay.ErrNoHandler
	// ErrMaybeDelivered means that no reply arrived, so the message may or may not have been
	// delivered. It is safe to retry only if the message is idempotent. The error of a call that was
	// canceled or closed in flight matches it too.
	ErrMaybeDelivered = overlay.ErrMaybeDelivered
	// ErrNoSeeds means that the sources given to [WithSeeds] returned no node to join through.
	ErrNoSeeds = bootstrap.ErrNoSeeds
	// ErrNotAdmitted means that a join failed because this node and a seed have no secret in common.
	// See [WithSecret].
	ErrNotAdmitted = bootstrap.ErrNotAdmitted
	// ErrOption means that an option or argument is invalid.
	ErrOption = overlay.ErrOption
	// ErrDraining means that [Node.Drain] has been called. The node cannot publish until it is
	// restarted.
	ErrDraining = overlay.ErrDraining
	// ErrLimit means that the nodes that would store the object have reached a limit. If they reported
	// details, the error is also a [*LimitError].
	ErrLimit = overlay.ErrLimit
	// ErrInvalid means that a record is invalid, or was rejected by the nodes that would store it.
	ErrInvalid = overlay.ErrInvalid
	// ErrNoLeader means that no node holds the leader lease of a [Register].
	ErrNoLeader = errors.New("no leader")
	// ErrDatastore means that the datastore (see [WithDatastore]) could not be read or written. The
	// call had no effect.
	ErrDatastore = overlay.ErrDatastore
)

// ErrDeclined is what a [Handler] returns, possibly wrapped, to say "I have done nothing; ask
// another". [Node.RouteToObject] then tries the next server. If all decline, or the message was for
// a node or a key, the sender gets [ErrBusy].
//
// No call returns an error that matches ErrDeclined, so a handler cannot pass one on by accident.
var ErrDeclined = overlay.ErrDeclined

// An OpError records the operation that failed, and the object or node that it concerned.
type OpError struct {
	Op  string // "join", "publish", "locate", …
	ID  ID     // the object or node; zero if there is none
	Err error  // an Err value of this package, a context error, or another cause
}

// Error returns the operation, the ID if there is one, and the cause.
func (e *OpError) Error() string { return (*overlay.OpError)(e).Error() }

// Unwrap returns the cause.
func (e *OpError) Unwrap() error { return e.Err }

// A HandlerError is the text of an error returned by the remote [Handler] of a message.
type HandlerError string

// Error returns the text, prefixed with "handler: ".
func (e HandlerError) Error() string { return overlay.HandlerError(e).Error() }

// A BusyError is an [ErrBusy] with a retry delay.
type BusyError struct {
	RetryAfter time.Duration // includes jitter, so that callers do not all retry together
}

// Error returns a message that includes the retry delay.
func (e *BusyError) Error() string { return (*overlay.BusyError)(e).Error() }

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
func (e *SilentError) Error() string { return (*overlay.SilentError)(e).Error() }

// Unwrap returns ErrUnknown if Unsure is set, and ErrNotFound otherwise.
func (e *SilentError) Unwrap() error { return (*overlay.SilentError)(e).Unwrap() }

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
	internal := overlay.LimitError{RetryAfter: e.RetryAfter}
	for _, r := range e.Refusals {
		internal.Refusals = append(internal.Refusals, overlay.LimitRefusal(r))
	}
	return internal.Error()
}

// Unwrap returns ErrLimit.
func (e *LimitError) Unwrap() error { return ErrLimit }

// publicError replaces the error types of package overlay in err's tree with those of this package.
// Every error from below passes through it. One without such types is returned as it is.
func publicError(err error) error {
	if !overlay.HasTypedError(err) {
		return err
	}
	switch e := err.(type) {
	case *overlay.OpError:
		return &OpError{Op: e.Op, ID: e.ID, Err: publicError(e.Err)}
	case overlay.HandlerError:
		return HandlerError(e)
	case *overlay.BusyError:
		return (*BusyError)(e)
	case *overlay.SilentError:
		return (*SilentError)(e)
	case *overlay.LimitError:
		limit := &LimitError{RetryAfter: e.RetryAfter}
		for _, r := range e.Refusals {
			limit.Refusals = append(limit.Refusals, LimitRefusal(r))
		}
		return limit
	case interface{ Unwrap() []error }:
		joined := &joinedError{text: err.Error()}
		for _, cause := range e.Unwrap() {
			joined.causes = append(joined.causes, publicError(cause))
		}
		return joined
	}
	return &wrappedError{err, publicError(errors.Unwrap(err))}
}

// A wrappedError is an error whose cause has been converted.
type wrappedError struct {
	error
	cause error
}

func (e *wrappedError) Is(target error) bool { return errors.Is(e.error, target) }
func (e *wrappedError) Unwrap() error        { return e.cause }

// A joinedError is like a wrappedError, with several causes.
type joinedError struct {
	text   string
	causes []error
}

func (e *joinedError) Error() string   { return e.text }
func (e *joinedError) Unwrap() []error { return e.causes }

// handlerSlack is how much earlier than its call a handler may time out: each hop rounds its
// deadline down to a millisecond.
const handlerSlack = 10 * time.Millisecond

// callError is like publicError, for a call with the given overlay.Expiry. If the call has timed
// out, the error also matches context.DeadlineExceeded.
func callError(expiry time.Time, err error) error {
	err = publicError(err)
	if err == nil || errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	if op, ok := err.(*OpError); ok {
		return &OpError{Op: op.Op, ID: op.ID, Err: callError(expiry, op.Err)}
	}
	if remote, ok := err.(HandlerError); ok && time.Until(expiry) <= handlerSlack && strings.Contains(string(remote), context.DeadlineExceeded.Error()) {
		// The reply has won a race with the caller's timer, which must not change the result.
		return &joinedError{err.Error(), []error{err, ErrMaybeDelivered, context.DeadlineExceeded}}
	}
	if overlay.TimedOut(expiry, err) {
		return fmt.Errorf("%w: %w", err, context.DeadlineExceeded)
	}
	return err
}

// retriedError is like callError, for a call that retries until shortly before ctx's deadline.
func retriedError(ctx context.Context, err error) error {
	if deadline, bounded := ctx.Deadline(); bounded {
		return callError(deadline.Add(-overlay.MaxDeadlineMargin), err)
	}
	return publicError(err)
}

// opError wraps the error of a method that concerns no particular ID. It returns nil if err is nil.
func opError(op string, err error) error {
	if err == nil {
		return nil
	}
	return &OpError{Op: op, Err: publicError(err)}
}

// publicResult applies publicError to the results of a call.
func publicResult[T any](v T, err error) (T, error) { return v, publicError(err) }
