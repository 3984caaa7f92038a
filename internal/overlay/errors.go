package overlay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// The errors of calls. The root package re-exports and documents them.
var (
	ErrNotFound        = errors.New("no such object")
	ErrNotNearby       = errors.New("no server found nearby")
	ErrUnknown         = errors.New("the object's roots could not be asked")
	ErrNotJoined       = errors.New("not a member of an overlay")
	ErrLeft            = fmt.Errorf("%w: the node has left", ErrNotJoined)
	ErrNoRoute         = errors.New("no route")
	ErrClosed          = errors.New("node closed")
	ErrPayloadTooLarge = errors.New("payload too large")
	ErrBusy            = errors.New("busy")
	ErrNoHandler       = errors.New("no handler for the application")
	ErrMaybeDelivered  = errors.New("maybe delivered: no reply came")
	ErrOption          = errors.New("invalid option")
	ErrDraining        = errors.New("the node drains: it publishes nothing until it is started again")
	ErrLimit           = errors.New("limit reached")
	ErrInvalid         = errors.New("record not accepted")
	ErrDatastore       = records.ErrDatastore
	ErrDeclined        = p2p.ErrDeclined // only handlers return it
)

// Indeterminate wraps the error of a call with an unknown outcome, so that it matches ErrUnknown.
func Indeterminate(err error) error { return Mark(err, ErrUnknown) }

// Mark makes err also match target, without changing its text.
func Mark(err, target error) error { return markedError{err, target} }

type markedError struct {
	error
	target error
}

func (e markedError) Is(target error) bool { return target == e.target }
func (e markedError) Unwrap() error        { return e.error }

// DoubtError adds the doubts of this node and of another root to the error of an unknown result.
func DoubtError(err error, own, root absence.Doubt) error {
	err = fmt.Errorf("%w: %s", err, absence.Explain(own, root))
	if cmp.Or(own, root).Lasts() {
		return Mark(err, ErrLasting)
	}
	return err
}

// A noRouterError is the failure of a call by a client that has no live router.
type noRouterError struct{ error }

func (e noRouterError) Error() string {
	return e.error.Error() + " (this client reaches none of its routers: check the network, and that a member of the overlay runs)"
}

func (e noRouterError) Unwrap() error { return e.error }

// Timeout is for net.OpError, which does not unwrap its cause.
func (e noRouterError) Timeout() bool { return errors.Is(e.error, context.DeadlineExceeded) }

// ErrLasting matches an unknown result that a retry in the next seconds would only repeat.
var ErrLasting = errors.New("the doubt will last")

// IsPermanent reports whether a retry is useless, because this node is not a member or the peer's
// release lacks the application.
func IsPermanent(err error) bool {
	return errors.Is(err, ErrNotJoined) || errors.Is(err, ErrClosed) || errors.Is(err, ErrNoHandler)
}

// Cause returns the cause in err's OpError, or else err.
func Cause(err error) error {
	if op, ok := errors.AsType[*OpError](err); ok {
		return op.Err
	}
	return err
}

// HasTypedError reports whether err's tree has one of the error types below. The root package
// converts them to its own, which are part of its API.
func HasTypedError(err error) bool {
	switch e := err.(type) {
	case *OpError, HandlerError, *BusyError, *SilentError, *LimitError:
		return true
	case interface{ Unwrap() error }:
		return HasTypedError(e.Unwrap())
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), HasTypedError)
	}
	return false
}

// A HandlerError is the text of an error returned by the remote handler of a message.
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

// ErrPeerBusy matches an ErrBusy that comes from another node, and so may last forever.
var ErrPeerBusy = errors.New("a peer is busy")

// ErrPeerJoining reports that a node cannot reply itself yet. It matches ErrBusy and ErrPeerBusy.
var ErrPeerJoining = Mark(fmt.Errorf("%w: the peer is still joining", ErrBusy), ErrPeerBusy)

func busyError(o *env.Outcome) error {
	var err error = &BusyError{o.RetryAfter}
	if o.Error != "" {
		err = fmt.Errorf("%w: %s", err, o.Error)
	}
	if o.PeerBusy {
		return Mark(err, ErrPeerBusy)
	}
	return err
}

// A SilentError reports that an object's last server became unresponsive without withdrawing the
// object.
type SilentError struct {
	Server idspace.ID // the last known server
	Since  time.Time  // when the server was last seen
	Unsure bool       // other servers may exist, because not all roots have a definite result yet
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
	By         idspace.ID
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
		b.WriteString("; raise " + limitSettings[e.Refusals[0].Limit] + health.GoAdvice(" (WithLimits)"))
	}
	return b.String()
}

// limitSettings maps each LimitRefusal.Limit to the settings that can cause it.
var limitSettings = map[string]string{
	env.LimitOf(wire.Limit_LIMIT_SERVER).String(): "--max-pointer-memory, or --max-server-pointers if it is set, on that node",
	env.LimitOf(wire.Limit_LIMIT_NODE).String():   "--max-pointers on that node",
	env.LimitOf(wire.Limit_LIMIT_BYTES).String():  "--max-pointer-memory, or --max-pointer-bytes if it is set, on that node",
	env.LimitOf(wire.Limit_LIMIT_PEER).String():   "--max-pointer-memory, or --max-pointers if it is set, on that node",
	env.LimitServed.String():                      "--max-published",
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
	Op  string     // "join", "publish", "locate", …
	ID  idspace.ID // the object or node; zero if there is none
	Err error      // an Err value of this package, a context error, or another cause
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

// DatastoreError marks err, unless it is nil, as an ErrDatastore.
func DatastoreError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrDatastore, err)
}

// OptionError marks err, which is not nil, as an ErrOption.
func OptionError(err error) error { return fmt.Errorf("%w: %w", ErrOption, err) }

// CheckApp returns an error if the application ID is empty, too long or not valid UTF-8.
func CheckApp(op string, key pointers.Key) error {
	if key.App != "" && key.Valid() {
		return nil
	}
	return &OpError{Op: op, ID: key.GUID, Err: fmt.Errorf("%w: application ID of %d bytes: want 1 to %d bytes of UTF-8",
		ErrOption, len(key.App), wire.MaxApp)}
}

// statusErrors maps the status of a failed core request to its error.
var statusErrors = map[env.Status]error{
	env.Absent:         ErrNotFound,
	env.NotNearby:      ErrNotNearby,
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

// OutcomeError returns the error for an outcome, or nil if its status is env.OK.
func OutcomeError(o *env.Outcome) error {
	if o.Lasting {
		return Mark(statusError(o), ErrLasting)
	}
	return statusError(o)
}

func statusError(o *env.Outcome) error {
	if o.Status == env.OK {
		return nil
	}
	if o.Status == env.Busy && o.RetryAfter > 0 {
		return busyError(o)
	}
	if o.Status == env.Limit {
		return limitError(o)
	}
	if !o.Silent.Server.IsZero() {
		err := &SilentError{Server: o.Silent.Server, Since: time.Now().Add(-o.Silent.For), Unsure: o.Status == env.Unknown}
		if o.Error != "" {
			return fmt.Errorf("%w, and %s", err, o.Error)
		}
		return err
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
