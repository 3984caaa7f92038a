package integration_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// Hundreds of messages from one neighbor are handled concurrently. None is refused, although the
// handler is slow.
func TestRouteToNodeHandlesMessagesConcurrently(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Overlay(t, p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(2), nil)
		nodes[1].Handle(app, tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) {
			time.Sleep(time.Second)
			return nil, nil
		}))
		var calls sync.WaitGroup
		for range 400 {
			calls.Go(func() {
				if _, err := nodes[0].RouteToNode(t.Context(), nodes[1].ID(), app, nil, tapestry.Exactly); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
	})
}

// Many more bytes are in flight than the send queue of a link holds. Every call succeeds, or is
// refused without being delivered.
func TestLargeMessagesAreNotLost(t *testing.T) {
	const callers = 300
	for _, size := range []struct{ request, reply int }{{tapestry.MaxPayload, 0}, {0, tapestry.MaxPayload}, {8 << 10, 8 << 10}} {
		t.Run(fmt.Sprintf("%+v", size), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				nodes := nodetest.Settled(t, 2)
				g := tapestry.GUIDFromBytes([]byte("object"))
				var delivered, succeeded atomic.Int64
				nodes[1].Handle(app, tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) {
					delivered.Add(1)
					return make([]byte, size.reply), nil
				}))
				check(t, nodes[1].PublishObject(t.Context(), g, app))
				payload := make([]byte, size.request)
				var calls sync.WaitGroup
				for range callers {
					calls.Go(func() {
						for range 2 {
							if _, err := nodes[0].RouteToObject(t.Context(), g, app, payload); err == nil {
								succeeded.Add(1)
							} else if !errors.Is(err, tapestry.ErrBusy) {
								t.Error(err)
							}
						}
					})
				}
				calls.Wait()
				if delivered.Load() != succeeded.Load() || succeeded.Load() < callers {
					t.Errorf("of %d calls, %d were delivered and %d succeeded", 2*callers, delivered.Load(), succeeded.Load())
				}
			})
		})
	}
}

// 1 200 callers saturate a slow application. A quick one is measured on the same server and on
// another.
func TestSaturatedApplicationDoesNotDelayOthers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.Settled(t, 3)
		nodetest.Echoes(nodes)
		nodes[1].Handle("slow", tapestry.HandlerFunc(func(ctx context.Context, _ tapestry.Message) ([]byte, error) {
			job.Sleep(ctx, time.Second)
			return nil, nil
		}))
		median := func(to *tapestry.Node) time.Duration {
			var times []time.Duration
			for range 21 {
				time.Sleep(47 * time.Millisecond)
				began := time.Now()
				if _, err := nodes[0].RouteToNode(t.Context(), to.ID(), app, nil, tapestry.Exactly); err != nil {
					t.Error(err)
				}
				times = append(times, time.Since(began))
			}
			slices.Sort(times)
			return times[len(times)/2]
		}
		alone := median(nodes[2])
		running, stop := context.WithCancel(t.Context())
		var load sync.WaitGroup
		defer load.Wait()
		defer stop()
		for range 1200 {
			load.Go(func() {
				for job.Sleep(running, 10*time.Millisecond) {
					_, err := nodes[0].RouteToNode(t.Context(), nodes[1].ID(), "slow", nil, tapestry.Exactly)
					if err != nil && !errors.Is(err, tapestry.ErrBusy) {
						t.Error(err)
					}
				}
			})
		}
		for i, to := range nodes[1:] {
			if beside := median(to); beside > 2*alone {
				t.Errorf("calls to node %d take %v, and %v without the load", i+1, beside, alone)
			}
		}
	})
}

// The replies take longer than DefaultTimeout to cross the link. None is lost, and another
// application's calls overtake them.
func TestLargeRepliesOnSlowLink(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes := nodetest.SettledOn(t, p2ptest.Config{Seed: 1, Rate: 512 << 10}, 2)
		nodetest.Echoes(nodes)
		nodes[1].Handle("large", tapestry.HandlerFunc(func(ctx context.Context, _ tapestry.Message) ([]byte, error) {
			job.Sleep(ctx, time.Second)
			return make([]byte, tapestry.MaxPayload), nil
		}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var calls sync.WaitGroup
		defer calls.Wait()
		for range 100 {
			calls.Go(func() {
				if _, err := nodes[0].RouteToNode(ctx, nodes[1].ID(), "large", nil, tapestry.Exactly); err != nil {
					t.Errorf("large reply: %v", err)
				}
			})
		}
		for i := range 10 {
			time.Sleep(700 * time.Millisecond)
			began := time.Now()
			_, err := nodes[0].RouteToNode(ctx, nodes[1].ID(), app, make([]byte, i%2*(4<<10)), tapestry.Exactly)
			if err != nil || time.Since(began) > time.Second {
				t.Errorf("call %d of the other application took %v: %v", i, time.Since(began), err)
			}
		}
	})
}
