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

// The errors of a node's methods, besides those of contexts. They come wrapped in an *OpError. Test
// for them with errors.Is.
var (
	// ErrNotFound: the object's roots agree that nobody serves it. If its servers have stopped
	// answering, the error is also a *SilentError.
	ErrNotFound = errors.New("no such object")
	// ErrUnknown: the object's roots could not be asked, so it may exist or not.
	ErrUnknown = errors.New("the object's roots could not be asked")
	// ErrNotJoined: this node is not an active member of an overlay.
	ErrNotJoined = errors.New("not a member of an overlay")
	// ErrNoRoute: there is no node to deliver the message to, or not the one that was named.
	ErrNoRoute = errors.New("no route")
	// ErrClosed: this node has been closed.
	ErrClosed = errors.New("node closed")
	// ErrPayloadTooLarge: the payload is larger than MaxPayload; use OpenStream.
	ErrPayloadTooLarge = errors.New("payload too large")
	// ErrBusy: this node or another one has too much to do. Try again later. If it is known when, the
	// error is also a *BusyError.
	ErrBusy = errors.New("busy")
	// ErrNoHandler: the message has reached a node that has no handler for its AppID.
	ErrNoHandler = errors.New("no handler for the application")
	// ErrMaybeDelivered: no reply came, so the message may have been delivered or not. If it does no
	// harm twice, send it again.
	ErrMaybeDelivered = errors.New("maybe delivered: no reply came")
	// ErrNoSeeds: the sources of WithSeeds name no node to join through.
	ErrNoSeeds = bootstrap.ErrNoSeeds
	// ErrOption: an option has an impossible value.
	ErrOption = errors.New("invalid option")
	// ErrDraining: this node publishes nothing after Drain, until it is started again.
	ErrDraining = errors.New("the node drains: it publishes nothing until it is started again")
	// ErrLimit: the nodes that would store the object have reached a limit. If they have said which,
	// the error is also a *LimitError.
	ErrLimit = errors.New("limit reached")
	// ErrInvalid: a record is not valid, or the nodes that would store it do not accept it.
	ErrInvalid = errors.New("record not accepted")
	// ErrDatastore: the datastore (WithDatastore) could not be read or written. The call has done
	// nothing.
	ErrDatastore = records.ErrDatastore
)

// HandlerError is the text of the error that a message's handler has returned at the other node.
type HandlerError string

// Error returns the text, marked as the handler's.
func (e HandlerError) Error() string { return "handler: " + string(e) }

// BusyError is an ErrBusy that says when to try again. errors.Is(err, ErrBusy) is true.
type BusyError struct {
	RetryAfter time.Duration // partly random, so that not all callers come back at once
}

// Error says when to try again.
func (e *BusyError) Error() string {
	return fmt.Sprintf("%v, try again in %v", ErrBusy, e.RetryAfter.Round(time.Millisecond))
}

// Unwrap returns ErrBusy.
func (e *BusyError) Unwrap() error { return ErrBusy }

// SilentError says that an object's last server has stopped answering without withdrawing the
// object. If the server comes back, so does the object. errors.Is(err, ErrNotFound) is true. If the
// server has only just stopped, errors.Is(err, ErrUnknown) is true instead.
type SilentError struct {
	Server ID        // the last one
	Since  time.Time // when it was last heard of
	Unsure bool      // there may be other servers: not all roots can tell yet
}

// Error names the server, and says since when it is silent.
func (e *SilentError) Error() string {
	return fmt.Sprintf("its last server, %s, has not answered since %s", e.Server, e.Since.Format("2006-01-02 15:04:05 MST"))
}

// Unwrap returns ErrNotFound, or ErrUnknown if Unsure.
func (e *SilentError) Unwrap() error {
	if e.Unsure {
		return ErrUnknown
	}
	return ErrNotFound
}

// LimitError is an ErrLimit that names the limits. errors.Is(err, ErrLimit) is true.
type LimitError struct {
	Refusals   []LimitRefusal
	RetryAfter time.Duration // when the first of them may have room; 0 if none has said
}

// LimitRefusal is a node that refused to store the object: one of its roots, or this node itself.
type LimitRefusal struct {
	By         ID
	Limit      string        // in words; "not said which" if the node has another version
	RetryAfter time.Duration // 0 if it has not said
}

// Error names the nodes, their limits, and when to try again.
func (e *LimitError) Error() string {
	var b strings.Builder
	b.WriteString(ErrLimit.Error())
	for i, r := range e.Refusals {
		fmt.Fprintf(&b, "%s %s (%s)", [...]string{": by", ", by"}[min(i, 1)], r.By.Short(), r.Limit)
	}
	if e.RetryAfter > 0 {
		fmt.Fprintf(&b, "; try again in %v", e.RetryAfter.Round(time.Millisecond))
	}
	return b.String()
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

// OpError says which operation has failed, and for which object or node.
type OpError struct {
	Op  string // "join", "publish", "locate", …
	ID  ID     // the object or node; zero if there is none
	Err error  // one of the errors above, a context's error, or the cause
}

// Error returns the operation, the ID if there is one, and the cause.
func (e *OpError) Error() string {
	op := e.Op
	if !e.ID.IsZero() {
		op += " " + e.ID.String()
	}
	// Several errors that were joined stand on lines of their own, which logs take for other entries.
	return fmt.Sprintf("tapestry: %s: %s", op, strings.ReplaceAll(e.Err.Error(), "\n", "; "))
}

// Unwrap returns the cause.
func (e *OpError) Unwrap() error { return e.Err }

// datastoreError marks err as an ErrDatastore.
func datastoreError(err error) error { return fmt.Errorf("%w: %w", ErrDatastore, err) }

// checkApp returns an error if the application's name is empty, too long or not text.
func checkApp(op string, key pointers.Key) error {
	if key.App != "" && key.Valid() {
		return nil
	}
	return &OpError{Op: op, ID: key.GUID, Err: fmt.Errorf("%w: application ID of %d bytes: want 1 to %d bytes of UTF-8",
		ErrOption, len(key.App), wire.MaxApp)}
}

// statusErrors has the error for each status of a request to the core.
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
}

// outcomeError returns the error for an outcome, nil if it is env.OK.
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
