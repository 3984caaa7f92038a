package p2p_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// request returns an arbitrary request. The fake machine does not care about its type.
func request(call env.Call, _ mono.Time) env.Local { return &env.LeaveRequest{Call: call} }

// local returns the i-th local message received, or nil if there are fewer.
func (d *fakeMachine) local(i int) env.Local {
	d.mu.Lock()
	defer d.mu.Unlock()
	if i >= len(d.locals) {
		return nil
	}
	return d.locals[i]
}

func TestDoReturnsOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		n := s[0]
		n.onLocal.set(func(w env.World, l env.Local) {
			w.Deliver(&env.Outcome{Call: 12345}) // An unknown call must be ignored.
			w.Deliver(&env.Outcome{Call: l.(*env.LeaveRequest).Call, Status: env.NoRoute})
		})
		var deadline, now mono.Time
		out, err := n.Do(context.Background(), func(call env.Call, at mono.Time) env.Local {
			deadline = at
			return request(call, at)
		})
		if err != nil || out.Status != env.NoRoute {
			t.Errorf("%v, %v", out, err)
		}
		n.Act(func(w env.World) { now = w.Now() })
		if left := deadline.Sub(now); left != 30*time.Second {
			t.Errorf("default deadline in %v", left)
		}
	})
}

// follow submits a request and passes its partial results to found.
func follow(n *testNode, request func(env.Call, mono.Time) env.Local, found func([]env.Replica) bool) (*env.Outcome, error) {
	a, err := n.Submit(context.Background(), request)
	if err != nil {
		return nil, err
	}
	return a.Follow(context.Background(), found)
}

// Follow reports partial results before the outcome. Returning false from the callback cancels the
// request.
func TestFollowReportsPartialResults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		n := s[0]
		canceled := make(chan env.Call, 1)
		n.onLocal.set(func(w env.World, l env.Local) {
			switch l := l.(type) {
			case *env.LeaveRequest:
				w.Deliver(&env.Found{Call: 12345, Replicas: make([]env.Replica, 9)}) // an unknown call
				w.Deliver(&env.Found{Call: l.Call, Replicas: make([]env.Replica, 1)})
				w.Deliver(&env.Found{Call: l.Call, Replicas: make([]env.Replica, 2)})
				w.Deliver(&env.Outcome{Call: l.Call})
			case *env.LocateRequest:
				w.Deliver(&env.Found{Call: l.Call, Replicas: make([]env.Replica, 3)})
			case *env.Cancel:
				canceled <- l.Call
			}
		})
		var sizes []int
		out, err := follow(n, request, func(some []env.Replica) bool {
			sizes = append(sizes, len(some))
			return true
		})
		if err != nil || out == nil || !slices.Equal(sizes, []int{1, 2}) {
			t.Errorf("%v, %v after %v", out, err, sizes)
		}
		var call env.Call
		out, err = follow(n, func(c env.Call, _ mono.Time) env.Local {
			call = c
			return &env.LocateRequest{Call: c}
		}, func([]env.Replica) bool { return false })
		if err != nil || out != nil || <-canceled != call {
			t.Errorf("stopped: %v, %v", out, err)
		}
	})
}

// If the callback returns false, Follow returns no outcome even if one has already arrived, because
// that outcome may be a failure.
func TestFollowStoppedReturnsNoOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		s[0].onLocal.set(func(w env.World, l env.Local) {
			if l, ok := l.(*env.LeaveRequest); ok {
				w.Deliver(&env.Found{Call: l.Call, Replicas: make([]env.Replica, 1)})
				w.Deliver(&env.Outcome{Call: l.Call, Status: env.NoRoute})
			}
		})
		for range 20 { // Repeat, because Follow's select may see either one first.
			a, err := s[0].Submit(t.Context(), request)
			if err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if out, err := a.Follow(t.Context(), func([]env.Replica) bool { return false }); out != nil || err != nil {
				t.Fatalf("got %v, %v", out, err)
			}
		}
	})
}

func TestDoCancellation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		n := s[0]
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		begun := time.Now()
		_, err := n.Do(ctx, request)
		if !errors.Is(err, context.DeadlineExceeded) || time.Since(begun) != time.Second {
			t.Errorf("%v after %v", err, time.Since(begun))
		}
		synctest.Wait()
		call := n.local(0).(*env.LeaveRequest).Call
		if count(n.fakeMachine, func(c *env.Cancel) bool { return c.Call == call }) != 1 {
			t.Error("the state machine received no Cancel")
		}
		if n.Status().Calls != 0 {
			t.Error("the call is still registered")
		}
		if _, err := n.Do(ctx, request); !errors.Is(err, context.DeadlineExceeded) || n.local(2) != nil {
			t.Error("a call with an expired context reached the state machine")
		}
	})
}

func TestDoTimesOutOnFullMailbox(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		n := s[0]
		busy := make(chan struct{})
		n.onLocal.set(func(env.World, env.Local) { <-busy })
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		done := make(chan error)
		for range 2000 { // more than the mailbox's capacity
			go func() {
				_, err := n.Do(ctx, request)
				done <- err
			}()
		}
		for range 2000 {
			if err := <-done; !errors.Is(err, context.DeadlineExceeded) {
				t.Fatal(err)
			}
		}
		n.onLocal.set(nil)
		close(busy)
	})
}
