package p2p_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// request makes a leave request. Any local message will do for the test's machine.
func request(call env.Call, _ mono.Time) env.Local { return &env.LeaveRequest{Call: call} }

// local returns the i-th local message, nil if it has not come yet.
func (d *double) local(i int) env.Local {
	d.mu.Lock()
	defer d.mu.Unlock()
	if i >= len(d.locals) {
		return nil
	}
	return d.locals[i]
}

func TestDoReturnsTheOutcomeOfItsCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := sites(t, 1, p2p.Config{})
		n := s[0]
		n.onLocal.set(func(w env.World, l env.Local) {
			w.Deliver(&env.Outcome{Call: 12345}) // nobody waits for this call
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

// follow gives a node a request, and tells found what it finds.
func follow(n *site, request func(env.Call, mono.Time) env.Local, found func([]env.Replica) bool) (*env.Outcome, error) {
	a, err := n.Ask(context.Background(), request)
	if err != nil {
		return nil, err
	}
	return a.Follow(context.Background(), found)
}

// Results come before the outcome. A caller that has enough of them ends the request.
func TestFollowTellsWhatIsFoundBeforeItReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := sites(t, 1, p2p.Config{})
		n := s[0]
		canceled := make(chan env.Call, 1)
		n.onLocal.set(func(w env.World, l env.Local) {
			switch l := l.(type) {
			case *env.LeaveRequest:
				w.Deliver(&env.Found{Call: 12345, Replicas: make([]env.Replica, 9)}) // nobody waits for it
				w.Deliver(&env.Found{Call: l.Call, Replicas: make([]env.Replica, 1)})
				w.Deliver(&env.Found{Call: l.Call, Replicas: make([]env.Replica, 2)})
				w.Deliver(&env.Outcome{Call: l.Call})
			case *env.LocateRequest:
				w.Deliver(&env.Found{Call: l.Call, Replicas: make([]env.Replica, 3)})
			case *env.Cancel:
				canceled <- l.Call
			}
		})
		var told []int
		out, err := follow(n, request, func(some []env.Replica) bool {
			told = append(told, len(some))
			return true
		})
		if err != nil || out == nil || !slices.Equal(told, []int{1, 2}) {
			t.Errorf("%v, %v after %v", out, err, told)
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

// A caller may have enough when the outcome has come already. It wants none then: it may be an
// error.
func TestFollowReturnsNothingToACallerThatHasEnough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := sites(t, 1, p2p.Config{})
		s[0].onLocal.set(func(w env.World, l env.Local) {
			if l, ok := l.(*env.LeaveRequest); ok {
				w.Deliver(&env.Found{Call: l.Call, Replicas: make([]env.Replica, 1)})
				w.Deliver(&env.Outcome{Call: l.Call, Status: env.NoRoute})
			}
		})
		for range 20 { // the two come in any order
			a, err := s[0].Ask(t.Context(), request)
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

func TestACanceledCallReturnsAtOnceAndIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := sites(t, 1, p2p.Config{})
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
		if count(n.double, func(c *env.Cancel) bool { return c.Call == call }) != 1 {
			t.Error("the machines were not told")
		}
		if n.Status().Calls != 0 {
			t.Error("the call is still waited for")
		}
		if _, err := n.Do(ctx, request); !errors.Is(err, context.DeadlineExceeded) || n.local(2) != nil {
			t.Error("a call whose context was over reached the machines")
		}
	})
}

func TestACallDoesNotWaitForABusyLoopLongerThanItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := sites(t, 1, p2p.Config{})
		n := s[0]
		busy := make(chan struct{})
		n.onLocal.set(func(env.World, env.Local) { <-busy })
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		done := make(chan error)
		for range 2000 { // more than the mailbox holds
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
