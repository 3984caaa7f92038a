package tapestry

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

func TestBusyErrorIncludesRetryAfter(t *testing.T) {
	t.Parallel()
	err := publicError(&overlay.OpError{Op: "send", Err: overlay.OutcomeError(&env.Outcome{Status: env.Busy, RetryAfter: 1200 * time.Millisecond})})
	var busy *BusyError
	if !errors.Is(err, ErrBusy) || !errors.As(err, &busy) || busy.RetryAfter != 1200*time.Millisecond {
		t.Errorf("%v", err)
	}
	if want := "tapestry: send: busy, try again in 1.2s"; err.Error() != want {
		t.Errorf("got %q, want %q", err, want)
	}
	if err := overlay.OutcomeError(&env.Outcome{Status: env.Busy}); err != ErrBusy {
		t.Errorf("without RetryAfter: %v", err)
	}
}

func TestOutcomeErrorIncludesCoreMessage(t *testing.T) {
	t.Parallel()
	err := overlay.OutcomeError(&env.Outcome{Status: env.Busy, Error: "already joined or joining"})
	if !errors.Is(err, ErrBusy) || err.Error() != "busy: already joined or joining" {
		t.Errorf("%v", err)
	}
}

func TestLimitErrorListsRefusalsAndRetryAfter(t *testing.T) {
	t.Parallel()
	err := publicError(&overlay.OpError{Op: "publish", Err: overlay.OutcomeError(&env.Outcome{Status: env.Limit, Refused: []env.Refused{
		{By: ID{0xab}, Limit: env.LimitServer, RetryAfter: 40 * time.Second},
		{By: ID{0xcd}, Limit: env.LimitBytes, RetryAfter: 30 * time.Second},
		{By: ID{0xef}},
	}})})
	var limit *LimitError
	if !errors.Is(err, ErrLimit) || !errors.As(err, &limit) || limit.RetryAfter != 30*time.Second || len(limit.Refusals) != 3 {
		t.Errorf("%v", err)
	}
	want := "tapestry: publish: limit reached: by ab000000 (pointers of one server), by cd000000 (bytes of pointers at one node)," +
		" by ef000000 (not said which); try again in 30s"
	if err.Error() != want {
		t.Errorf("got %q, want %q", err, want)
	}
	if err := overlay.OutcomeError(&env.Outcome{Status: env.Limit}); err != ErrLimit {
		t.Errorf("without refusals: %v", err)
	}
}

func TestOpErrorString(t *testing.T) {
	t.Parallel()
	err := error(&OpError{Op: "locate", ID: ID{0xab}, Err: ErrNotFound})
	if want := "tapestry: locate ab" + strings.Repeat("0", 38) + ": no such object"; err.Error() != want {
		t.Errorf("%v, want %s", err, want)
	}
	if (&OpError{Op: "join", Err: ErrClosed}).Error() != "tapestry: join: node closed" {
		t.Error("the error text includes a zero ID")
	}
}

func TestPublicErrorConvertsWholeTree(t *testing.T) {
	t.Parallel()
	inner := &overlay.OpError{Op: "query", Err: overlay.HandlerError("full")}
	internal := overlay.Indeterminate(errors.Join(io.EOF, fmt.Errorf("root: %w", inner), &overlay.SilentError{}))
	err := publicError(internal)
	if overlay.HasTypedError(err) || err.Error() != internal.Error() || !errors.As(err, new(*OpError)) || !errors.As(err, new(*SilentError)) {
		t.Errorf("%#v", err)
	}
	for _, want := range []error{ErrUnknown, io.EOF, HandlerError("full"), ErrNotFound} {
		if !errors.Is(err, want) {
			t.Errorf("%v does not match %v", err, want)
		}
	}
	if own := fmt.Errorf("callback: %w", &OpError{Err: ErrLeft}); publicError(own) != own {
		t.Error("an application's error was replaced")
	}
}
