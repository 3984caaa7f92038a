package integration_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

const jobTime = 5 * time.Minute

// A jobFixture has a server whose handler takes jobTime for a message that is not empty.
type jobFixture struct {
	*tapestrytest.Overlay
	members        []*tapestry.Node
	caller, server *tapestry.Node
	clients        bool // the caller and the server are clients, and so are not neighbors
	running        atomic.Int32
}

var busyTopic = tapestry.GUIDFromBytes([]byte("busy"))

func withJobFixtures(t *testing.T, test func(*testing.T, *jobFixture)) {
	for _, mode := range []tapestry.Mode{tapestry.ModeServer, tapestry.ModeClient} {
		t.Run(mode.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := &jobFixture{Overlay: tapestrytest.NewOverlay(), clients: mode == tapestry.ModeClient}
				defer f.Close()
				f.members = []*tapestry.Node{f.Add(""), f.Add("")}
				f.caller = f.Add("", tapestry.WithMode(mode))
				f.server = f.Add("", tapestry.WithMode(mode))
				time.Sleep(20 * time.Second)
				f.server.Handle(app, f)
				f.caller.HandleMerge(app, f)
				check(t, f.server.PublishObject(t.Context(), topic, app))
				check(t, f.server.PublishObject(t.Context(), busyTopic, app))
				for range 20 { // Opens a message stream.
					_, err := f.caller.RouteToObject(t.Context(), busyTopic, app, nil)
					check(t, err)
					time.Sleep(20 * time.Millisecond)
				}
				test(t, f)
			})
		})
	}
}

func (f *jobFixture) Deliver(ctx context.Context, m tapestry.Message) ([]byte, error) {
	f.running.Add(1)
	defer f.running.Add(-1)
	if len(m.Payload) > 0 {
		job.Sleep(ctx, jobTime) // bubble: the calling test's
	}
	return nil, ctx.Err()
}

func (*jobFixture) Merge(a, _ []byte) ([]byte, error) { return a, nil }

// callAll starts a job with each kind of call, and passes on the results.
func (f *jobFixture) callAll(ctx context.Context, result func(name string, took time.Duration, err error)) {
	ctx, cancel := context.WithTimeout(ctx, 100*24*time.Hour) // more than the wire can express
	defer cancel()
	n, id, payload := f.caller, f.server.ID(), []byte("job")
	errOf := func(_ tapestry.Delivery, err error) error { return err }
	handledOnce := func(handled int, err error) error {
		if err == nil && handled != 1 {
			return fmt.Errorf("%w: handled by %d nodes", tapestry.ErrMaybeDelivered, handled)
		}
		return err
	}
	calls := map[string]func() error{
		"object": func() error { return errOf(n.RouteToObject(ctx, topic, app, payload)) },
		"stream": func() error { return errOf(n.RouteToObject(ctx, busyTopic, app, payload)) },
		"raced":  func() error { return errOf(n.RouteToObject(ctx, topic, app, payload, tapestry.Raced())) },
		"node":   func() error { return errOf(n.RouteToNode(ctx, id, app, payload, tapestry.Exactly)) },
		"multicast": func() error {
			r, err := n.Multicast(ctx, tapestry.Everybody, app, payload)
			return handledOnce(r.Handled, err)
		},
		"gather": func() error {
			g, err := n.Gather(ctx, tapestry.Everybody, app, payload)
			return handledOnce(g.Nodes, err)
		},
		"cached gather": func() error {
			g, err := n.Gather(ctx, tapestry.Everybody, app, payload, tapestry.MaxAge(time.Second))
			return handledOnce(g.Nodes, err)
		},
	}
	if !f.clients {
		calls["root"] = func() error { return errOf(n.RouteToNode(ctx, id, app, payload, tapestry.Surrogate)) }
		calls["query"] = func() error { return errOf(n.Query(ctx, id, app, payload)) }
	}
	began := time.Now()
	var running sync.WaitGroup
	for name, call := range calls {
		running.Go(func() {
			err := call()
			result(name, time.Since(began), err)
		})
	}
	running.Wait()
}

func TestCallsOutlastSlowHandlers(t *testing.T) {
	withJobFixtures(t, func(t *testing.T, f *jobFixture) {
		f.callAll(t.Context(), func(name string, took time.Duration, err error) {
			if err != nil || took < jobTime || took > jobTime+time.Second {
				t.Errorf("%s after %v: %v", name, took, err)
			}
		})
	})
}

func TestLongMessageSurvivesReplacedMembers(t *testing.T) {
	withJobFixtures(t, func(t *testing.T, f *jobFixture) {
		var replacing sync.WaitGroup
		defer replacing.Wait()
		replacing.Go(func() {
			for _, m := range f.members {
				f.Add("")
				job.Sleep(t.Context(), time.Minute) // bubble: the calling test's
				f.Kill(m)
			}
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		_, err := f.caller.RouteToObject(ctx, topic, app, []byte("job"))
		check(t, err)
	})
}

func TestCallsEndWhenServerDies(t *testing.T) {
	for _, c := range []struct {
		after   time.Duration
		restart bool
	}{{time.Second, false}, {time.Second, true}, {200 * time.Second, false}} {
		withJobFixtures(t, func(t *testing.T, f *jobFixture) {
			time.AfterFunc(c.after, func() {
				f.Kill(f.server)
				if c.restart {
					f.Restart(f.server)
				}
			})
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(c.after+10*time.Minute, cancel)
			f.callAll(ctx, func(name string, took time.Duration, err error) {
				limit := 30 * time.Second
				if name == "raced" { // It retries until the roots have dropped the server.
					limit += lease.TTL
				}
				if !errors.Is(err, tapestry.ErrMaybeDelivered) || took > c.after+limit {
					t.Errorf("%+v: %s after %v: %v", c, name, took, err)
				}
			})
		})
	}
}

func TestAbandonedHandlersAreCanceled(t *testing.T) {
	withJobFixtures(t, func(t *testing.T, f *jobFixture) {
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(30*time.Second, cancel)
		f.callAll(ctx, func(name string, _ time.Duration, err error) {
			if !errors.Is(err, context.Canceled) {
				t.Errorf("%s: %v", name, err)
			}
		})
		job.Sleep(t.Context(), 3*time.Minute) // bubble: the calling test's
		if n := f.running.Load(); n != 0 {
			t.Errorf("%d handlers still run", n)
		}
	})
}

func TestRouteToAllWaitsForRunningHandler(t *testing.T) {
	withJobFixtures(t, func(t *testing.T, f *jobFixture) {
		f.server.Handle(app, tapestry.HandlerFunc(func(ctx context.Context, _ tapestry.Message) ([]byte, error) {
			job.Sleep(ctx, 49*time.Second) // bubble: the calling test's
			return nil, ctx.Err()
		}))
		if r, err := f.caller.RouteToAll(t.Context(), topic, app, nil); err != nil || r.Handled != 1 {
			t.Errorf("live server: %+v, %v", r, err)
		}
		time.AfterFunc(5*time.Second, func() { f.Kill(f.server) })
		began := time.Now()
		if r, err := f.caller.RouteToAll(t.Context(), topic, app, nil); err != nil || r.Failed != 1 || time.Since(began) > 40*time.Second {
			t.Errorf("dead server, after %v: %+v, %v", time.Since(began), r, err)
		}
	})
}
