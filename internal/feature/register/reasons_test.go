package register

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

const memberRTT = 100 * time.Millisecond

// refusingMembers returns a proposer whose first member refuses. The second one is silent, and so
// is the first if a request has too little time. A silent member's request fails with timeout.
func refusingMembers(t *testing.T, members int, timeout error) *Register {
	send := func(ctx context.Context, member idspace.ID, _ *wire.RegisterRequest) (*wire.RegisterReply, error) {
		left := time.Until(overlay.Expiry(ctx))
		if member[0] == 1 && left > memberRTT {
			job.Sleep(ctx, memberRTT) // bubble: the caller's
			return nil, errNotInUse
		}
		job.Sleep(ctx, left) // bubble: the caller's
		return nil, timeout
	}
	spawn := func(f func(context.Context)) bool {
		go f(t.Context())
		return true
	}
	return New("register", []idspace.ID{{1}, {2}}[:members], send, spawn)
}

// The calls end during rounds, and during the pauses between them.
func TestTimeoutTellsWhyMembersRefuse(t *testing.T) {
	calls := map[string]func(context.Context, *Register) error{
		"Read": func(ctx context.Context, r *Register) error {
			_, err := r.Read(ctx)
			return err
		},
		"Update": func(ctx context.Context, r *Register) error {
			_, err := r.Update(ctx, func([]byte) ([]byte, error) { return nil, nil })
			return err
		},
	}
	ends := map[string]func(context.Context, time.Duration) (context.Context, context.CancelFunc){
		"deadline": context.WithTimeout,
		"cancellation": func(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
			ctx, cancel := context.WithCancel(ctx)
			time.AfterFunc(d, cancel)
			return ctx, cancel
		},
	}
	timeouts := []error{context.DeadlineExceeded, errors.New("remote handler: no time left")}
	synctest.Test(t, func(t *testing.T) {
		for callName, call := range calls {
			for endName, end := range ends {
				for i := range 80 {
					members, timeout, after := 1+i%2, timeouts[i/2%2], time.Duration(3+i/4*2)*memberRTT/2
					ctx, cancel := end(t.Context(), after)
					err := call(ctx, refusingMembers(t, members, timeout))
					cancel()
					if !errors.Is(err, ErrIndeterminate) || strings.Count(err.Error(), errNotInUse.Error()) != 1 {
						t.Errorf("%s with %d members, %s after %v: %v", callName, members, endName, after, err)
					}
				}
			}
		}
		time.Sleep(overlay.DefaultTimeout) // bubble: for the last requests
	})
}

// The last request times out as early as a remote handler can.
func TestErrorHasOnlyLatestReasonOfItsCall(t *testing.T) {
	for _, timeout := range []time.Duration{100 * time.Millisecond, time.Second, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			r := refusingMembers(t, 1, nil)
			var requests atomic.Int32
			r.send = func(ctx context.Context, _ idspace.ID, _ *wire.RegisterRequest) (*wire.RegisterReply, error) {
				if n := requests.Add(1); n <= 3 {
					return nil, fmt.Errorf("refusal %d", n)
				}
				job.Sleep(ctx, time.Until(overlay.Expiry(ctx))-10*time.Millisecond)
				return nil, errors.New("remote handler: no time left")
			}
			for _, want := range [][]string{{"refusal 3"}, nil} {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				_, err := r.Read(ctx)
				cancel()
				if got := regexp.MustCompile(`refusal \d`).FindAllString(fmt.Sprint(err), -1); !slices.Equal(got, want) {
					t.Errorf("after %v: got %v, want the reasons %q", timeout, err, want)
				}
			}
		})
	}
}

func TestTimeoutOfCreationDoesNotDenyIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := refusingMembers(t, 1, nil)
		r.send = func(ctx context.Context, _ idspace.ID, q *wire.RegisterRequest) (*wire.RegisterReply, error) {
			if q.State != nil {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return &wire.RegisterReply{Record: &wire.RegisterRecord{Promised: q.Ballot}}, nil
		}
		var lookups atomic.Int32
		r.discover = func(context.Context, string, bool, func(*wire.RegisterRecord)) error {
			if lookups.Add(1) == 1 {
				return overlay.ErrUnknown
			}
			return overlay.ErrNotFound
		}
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		proposed := false
		_, err := r.Update(ctx, func([]byte) ([]byte, error) {
			proposed = true
			return nil, nil
		})
		if !proposed || !errors.Is(err, ErrIndeterminate) || strings.Contains(err.Error(), notCreated) {
			t.Errorf("proposed: %v, error: %v", proposed, err)
		}
	})
}
