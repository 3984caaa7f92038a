package content

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// attemptTimeout bounds one message. A server that has just died then costs seconds, and not all
// of the caller's time.
const attemptTimeout = 3 * time.Second

// hedgeTimeout replaces attemptTimeout for the first message. Package transfer then takes over,
// which races the servers and lets only silence time out.
const hedgeTimeout = 500 * time.Millisecond

// maxAttempts bounds a fetch whose context has no deadline.
const maxAttempts = 50

// Overlay is the part of a node that a fetch needs.
type Overlay interface {
	LocateObject(ctx context.Context, g tapestry.GUID, app tapestry.AppID, opts ...tapestry.LocateOption) iter.Seq2[tapestry.Replica, error]
	RouteToObject(ctx context.Context, g tapestry.GUID, app tapestry.AppID, payload []byte, opts ...tapestry.SendOption) (tapestry.Delivery, error)
	RouteToNode(ctx context.Context, id tapestry.ID, app tapestry.AppID, payload []byte, exact tapestry.Exact) (tapestry.Delivery, error)
	transfer.Dialer
}

var _ Overlay = (*tapestry.Node)(nil)

// Fetched describes a successful fetch.
type Fetched struct {
	From     tapestry.Replica
	Size     int64
	Hops     int // hops of the message that was answered
	RTT      time.Duration
	Attempts int
	Streamed bool
}

// errWrongBytes means that a server's bytes do not match the GUID.
var errWrongBytes = errors.New("the bytes do not have the hash asked for")

// errSink marks an error of the caller's own sink. Another server would not help.
var errSink = errors.New("writing the file")

// Fetch writes the file g to sink, from the nearest server that sends the right bytes. It retries
// until ctx is done, the file is not found, or all servers have failed.
func Fetch(ctx context.Context, n Overlay, g tapestry.GUID, sink ChunkSink) (Fetched, error) {
	f := fetch{n: n, g: g, sink: sink}
	for attempt := 1; ; attempt++ {
		got, err := f.once(ctx, attempt)
		got.Attempts = attempt
		if len(f.known) > 0 && errors.Is(err, tapestry.ErrNotFound) && !errors.As(err, new(*tapestry.SilentError)) { // the overlay has dropped its servers since
			err = cmp.Or(Silent(ctx, f.n, f.known), err)
		}
		if err == nil || final(err) || f.staysUnknown(err) || ctx.Err() != nil || attempt == maxAttempts {
			return got, err
		}
		if got.From.ID != (tapestry.ID{}) {
			f.banned = append(f.banned, got.From.ID)
			f.reason = err
		} else if silent := f.silent(ctx); silent != nil {
			return got, silent
		}
		// The delay gives the overlay time to notice a failure.
		if !job.Sleep(ctx, min(time.Duration(attempt)*100*time.Millisecond, time.Second)) {
			return got, err
		}
	}
}

// final reports whether a retry is pointless.
func final(err error) bool {
	return slices.ContainsFunc([]error{
		tapestry.ErrNotFound, tapestry.ErrNotJoined, tapestry.ErrClosed, errSink, errNoneLeft, errInterrupted,
	}, func(e error) bool { return errors.Is(err, e) }) || errors.As(err, new(*SilentError))
}

// fetch is the state of one call of Fetch.
type fetch struct {
	n      Overlay
	g      tapestry.GUID
	sink   ChunkSink
	banned []tapestry.ID // servers that sent wrong bytes or failed
	reason error         // the error of the last of them
	known  []tapestry.ID // servers that were located after an unanswered attempt
}

// staysUnknown reports whether the overlay names no server, and will not in the next seconds.
func (f *fetch) staysUnknown(err error) bool {
	noServer := len(f.known) == 0 || errors.As(err, new(*tapestry.SilentError))
	return noServer && errors.Is(err, overlay.ErrLasting)
}

// silent returns an error if the file has servers, and none of them answers now.
func (f *fetch) silent(ctx context.Context) error {
	if len(f.known) == 0 {
		for r, err := range f.n.LocateObject(ctx, f.g, App, tapestry.All()) {
			if err == nil {
				f.known = append(f.known, r.ID)
			}
		}
	}
	if len(f.known) == 0 {
		return nil
	}
	return Silent(ctx, f.n, f.known)
}

// noneLeft returns errNoneLeft with the error of the last server.
func (f *fetch) noneLeft() error {
	if f.reason == nil {
		return errNoneLeft
	}
	reason := f.reason.Error()
	if remote, ok := errors.AsType[tapestry.HandlerError](f.reason); ok {
		reason = string(remote)
	}
	return fmt.Errorf("%w; the last one, %s: %s", errNoneLeft, f.banned[len(f.banned)-1], reason)
}

// once tries one server. If it returns an error together with a server, the error is that server's
// fault.
func (f *fetch) once(ctx context.Context, attempt int) (Fetched, error) {
	timeout := attemptTimeout
	if attempt == 1 {
		timeout = hedgeTimeout
	}
	began := time.Now()
	d, err := f.request(ctx, timeout)
	if err != nil && (d.Replica.ID.IsZero() || time.Since(began) >= timeout/2) && !final(err) && !f.staysUnknown(err) && ctx.Err() == nil {
		return f.chunked(ctx, Fetched{From: d.Replica})
	}
	got := Fetched{From: d.Replica, Hops: d.Hops, RTT: d.RTT}
	switch {
	case err != nil:
		return got, err
	case len(d.Reply) == 0:
		return got, errors.New("empty reply")
	case d.Reply[0] == replyStream:
		return f.chunked(ctx, got)
	case d.Reply[0] != replyInline:
		return got, fmt.Errorf("reply of unknown kind %d", d.Reply[0])
	}
	data := d.Reply[1:]
	if tapestry.GUIDFromBytes(data) != f.g {
		return got, errWrongBytes
	}
	if _, err := f.sink.Write(data); err != nil {
		return got, fmt.Errorf("%w: %w", errSink, err)
	}
	got.Size = int64(len(data))
	return got, nil
}

// errNoneLeft means that every located server has failed.
var errNoneLeft = errors.New("all servers have been tried")

// request sends the request to the object, and so to its nearest server. After a server has failed,
// it sends the request to another server by its node ID.
func (f *fetch) request(ctx context.Context, timeout time.Duration) (tapestry.Delivery, error) {
	ctx, cancel := context.WithTimeout(overlay.Public(ctx), timeout)
	defer cancel()
	if len(f.banned) == 0 {
		return f.n.RouteToObject(ctx, f.g, App, request(f.g))
	}
	for r, err := range f.n.LocateObject(ctx, f.g, App, tapestry.All(), tapestry.Without(f.banned...)) {
		if errors.Is(err, tapestry.ErrNotFound) {
			return tapestry.Delivery{}, f.noneLeft()
		}
		if err != nil {
			return tapestry.Delivery{}, err
		}
		d, err := f.n.RouteToNode(ctx, r.ID, App, request(f.g), tapestry.Exactly)
		d.Replica = r
		return d, err
	}
	return tapestry.Delivery{}, f.noneLeft()
}
