package durability_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

var topic = tapestry.GUIDFromBytes([]byte("topic"))

// A subscriber counts the deliveries of each message.
type subscriber struct {
	mu   sync.Mutex
	got  map[uint64]int // by Message.ID
	hook func()         // if not nil, called during each delivery
}

func subscribe(t *testing.T, m *member, hook func()) *subscriber {
	s := &subscriber{got: make(map[uint64]int), hook: hook}
	m.Handle(app, s)
	check(t, m.PublishObject(t.Context(), topic, app))
	return s
}

func (s *subscriber) Deliver(_ context.Context, m tapestry.Message) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.got[m.ID]++
	if s.hook != nil {
		s.hook()
	}
	return nil, nil
}

// received returns the number of distinct messages, and checks that none has arrived twice.
func (s *subscriber) received(t *testing.T) int {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, times := range s.got {
		if times > 1 {
			t.Errorf("message %x was delivered %d times", id, times)
		}
	}
	return len(s.got)
}

// sendWhileAway sends messages of 1 KiB during the first ten seconds that one of two subscribers is
// cut off. It returns how many of them that subscriber has received in the end.
func sendWhileAway(t *testing.T, c *cluster, messages int, away time.Duration) int {
	present, absent := subscribe(t, c.live[1], nil), subscribe(t, c.live[3], nil)
	heal := c.partition(c.live[:3], c.live[3:])
	time.AfterFunc(away, heal)
	var calls sync.WaitGroup
	for i := range messages {
		calls.Go(func() {
			r, err := c.live[0].RouteToAll(within(t, 5*time.Second), topic, app, make([]byte, 1<<10))
			if err != nil || r.Handled+r.Failed != 2 || r.Handled > 1 && absent.received(t) == 0 {
				t.Errorf("message %d: %+v, %v", i, r, err)
			}
		})
		sleep(10 * time.Second / time.Duration(messages))
	}
	calls.Wait()
	sleep(away + 2*time.Minute)
	if got := present.received(t); got != messages {
		t.Errorf("the reachable subscriber has %d of %d messages", got, messages)
	}
	return absent.received(t)
}

func TestRouteToAllReachesServerThatWasAway(t *testing.T) {
	withCluster(t, 4, func(t *testing.T, c *cluster) {
		if got := sendWhileAway(t, c, 500, 15*time.Second); got != 500 {
			t.Errorf("%d of 500 messages have arrived", got)
		}
	})
}

func TestRepairBufferIsBounded(t *testing.T) {
	for _, test := range []struct {
		keep        time.Duration
		bytes       int
		least, most int
	}{
		{5 * time.Minute, 1 << 20, 40, 40},
		{5 * time.Minute, 20 << 10, 8, 12},
		{20 * time.Second, 1 << 20, 0, 0},
	} {
		t.Run(fmt.Sprint(test.keep, " ", test.bytes), func(t *testing.T) {
			withCluster(t, 4, func(t *testing.T, c *cluster) {
				if got := sendWhileAway(t, c, 40, 90*time.Second); got < test.least || got > test.most {
					t.Errorf("%d messages have arrived, want %d to %d", got, test.least, test.most)
				}
			}, tapestry.WithRepairBuffer(test.keep, test.bytes))
		})
	}
}

// The server is killed in its handler, so the sender gets no confirmation and retransmits.
func TestRouteToAllDeliversOnceAcrossRestart(t *testing.T) {
	for _, keepsDisk := range []bool{true, false} {
		t.Run(fmt.Sprint("disk kept: ", keepsDisk), func(t *testing.T) {
			withCluster(t, 4, func(t *testing.T, c *cluster) {
				server, disk := c.live[3], nodetest.NewDisk()
				s := subscribe(t, server, sync.OnceFunc(func() {
					c.net.Crash(server.index)
					if keepsDisk {
						disk = server.disk.Snapshot(t)
					}
				}))
				if r, err := c.live[0].RouteToAll(within(t, 3*time.Second), topic, app, nil); err != nil || r.Failed != 1 {
					t.Errorf("without a confirmation: %+v, %v", r, err)
				}
				c.remove(server)
				c.setup = func(m *member) { m.Handle(app, s) }
				check(t, c.restart(server, disk).PublishObject(t.Context(), topic, app))
				sleep(2 * time.Minute)
				if r, err := c.live[0].RouteToAll(t.Context(), topic, app, nil); err != nil || r.Handled != 1 {
					t.Errorf("after the restart: %+v, %v", r, err)
				}
				if got := s.received(t); got != 2 {
					t.Errorf("%d of 2 messages have arrived", got)
				}
			})
		})
	}
}

// Some topics have all their roots on the far side of the partition, so no root on the sender's
// side has heard of the far subscriber.
func TestRouteToAllCountsServerBehindPartition(t *testing.T) {
	withCluster(t, 16, func(t *testing.T, c *cluster) {
		sender, topics := c.live[0], nodetest.GUIDs(40)
		subscribe(t, c.live[1], nil)
		far := subscribe(t, c.live[15], nil)
		for _, g := range topics {
			check(t, errors.Join(c.live[1].PublishObject(t.Context(), g, app), c.live[15].PublishObject(t.Context(), g, app)))
		}
		sendAll := func(want tapestry.MulticastReport) {
			var calls sync.WaitGroup
			for _, g := range topics {
				calls.Go(func() {
					if r, err := sender.RouteToAll(t.Context(), g, app, nil); err != nil || r != want {
						t.Errorf("%+v, %v; want %+v", r, err, want)
					}
				})
			}
			calls.Wait()
		}
		sendAll(tapestry.MulticastReport{Reached: 2, Handled: 2})
		heal := c.partition(c.live[:2], c.live[2:])
		sleep(15 * time.Second)
		for range 2 {
			sendAll(tapestry.MulticastReport{Reached: 1, Handled: 1, Failed: 1})
		}
		heal()
		sleep(2 * time.Minute)
		if got := far.received(t); got != 3*len(topics) {
			t.Errorf("%d of %d messages have arrived", got, 3*len(topics))
		}
	})
}

func TestRouteToAllWithoutRepairBufferSkipsNoServer(t *testing.T) {
	withCluster(t, 4, func(t *testing.T, c *cluster) {
		subscribe(t, c.live[3], nil)
		check(t, nodetest.ErrorOf(c.live[0].RouteToAll(t.Context(), topic, app, nil)))
		heal := c.partition(c.live[:1], c.live[1:])
		_, _ = c.live[0].RouteToAll(within(t, 5*time.Second), topic, app, nil) // fails in some way
		heal()
		sleep(30 * time.Second)
		if r, err := c.live[0].RouteToAll(t.Context(), topic, app, nil); err != nil || r.Handled != 1 {
			t.Errorf("%+v, %v", r, err)
		}
	}, tapestry.WithRepairBuffer(0, 0))
}
