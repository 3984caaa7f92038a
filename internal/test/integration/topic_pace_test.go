package integration_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// expectAll checks that m has handled all messages in order.
func (l *topicLog) expectAll(t *testing.T, m *nodetest.Member) {
	t.Helper()
	got, missed := l.of(m)
	if len(got) != len(l.calls) || missed > 0 {
		t.Errorf("it has %d of %d messages, and was told of %d", len(got), len(l.calls), missed)
	}
	l.check(t, m, nil, time.Time{})
}

// Handlers do not overlap if their sender does not wait for them. The subscriber falls behind, also
// for longer than the sender keeps a message, and loses nothing.
func TestTopicWithSlowHandler(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const count, work = 30, 8 * time.Second
		c, l := newTopic(t, p2ptest.Config{Seed: 1}, 3)
		l.setDelay(c.Live[2], work)
		for range count {
			l.send(t.Context(), c.Live[0], time.Second)
		}
		sleep(count * (work - time.Second))
		l.expectAll(t, c.Live[2])
	})
}

// A subscriber catches up after an outage, one handler at a time. It delays no sender that it can
// outpace, and slows a faster one just enough.
func TestTopicBacklog(t *testing.T) {
	t.Parallel()
	const work, timeout = 200 * time.Millisecond, 5 * time.Second
	for _, interval := range []time.Duration{2 * work, work / 2} {
		synctest.Test(t, func(t *testing.T) {
			c, l := newTopic(t, p2ptest.Config{Seed: 1}, 4)
			sender, away := c.Live[0], c.Live[3]
			l.setDelay(away, work)
			l.send(t.Context(), sender, timeout)
			c.Partition(away)
			for range 20 {
				l.send(t.Context(), sender, time.Second)
			}
			c.Net.HealPartitions()
			var report tapestry.MulticastReport
			var late time.Duration // beyond the pace that the sender may expect
			for calls := 0; report.Handled < 2; calls++ {
				began := time.Now()
				report = l.send(t.Context(), sender, timeout)
				sleep(interval - time.Since(began))
				late = max(late+time.Since(began)-max(interval, work*8/7), 0)
				if got, _ := l.of(away); len(got) == 1 { // The sender has yet to reach it.
					late = 0
				} else if calls > 2000 || late > 4*work {
					t.Fatalf("call %d is %v late, with %d of %d messages handled", calls, late, len(got), len(l.calls))
				}
			}
			l.expectAll(t, away)
		})
	}
}

// A running handler is not a missing message, also if only one subscriber is slow.
func TestTopicLongCallsCauseNoGossip(t *testing.T) {
	t.Parallel()
	for _, listed := range []int{0, 4} { // With 4, messages are multicast.
		for _, work := range []time.Duration{2 * time.Second, 20 * time.Second} {
			synctest.Test(t, func(t *testing.T) {
				c, l := newTopic(t, p2ptest.Config{Seed: 1}, 8, tapestry.WithLimits(tapestry.Limits{ServersPerGUID: listed}))
				l.setDelay(c.Live[7], work)
				l.send(t.Context(), c.Live[0], time.Minute) // The sender learns how long a multicast takes.
				sleep(time.Second)
				rounds := gossipRounds(c, func() {
					for range 2 {
						l.send(t.Context(), c.Live[0], time.Minute)
					}
					sleep(10 * time.Second)
				})
				if rounds > 0 {
					t.Errorf("%d rounds with a handler of %v, and a limit of %d servers", rounds, work, listed)
				}
			})
		}
	}
}

// Subscribers repair more topics than they have rounds.
func TestTopicDigestCoversManyTopics(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const topics = 150
		c := nodetest.NewCluster(t, tapestry.WithRepairBuffer(20*time.Second, 1<<20))
		sender, steady, away := c.Add(), c.Add(), c.Add()
		var got atomic.Int32
		steady.Handle(app, tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return nil, nil }))
		away.Handle(app, tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) {
			got.Add(1)
			return nil, nil
		}))
		var all []tapestry.GUID
		for i := range topics {
			all = append(all, tapestry.GUIDFromBytes(fmt.Append(nil, i)))
			check(t, steady.PublishObject(t.Context(), all[i], app))
			check(t, away.PublishObject(t.Context(), all[i], app))
		}
		sleep(nodetest.SettleTime)
		send := func() {
			var calls sync.WaitGroup
			for _, g := range all {
				calls.Go(func() { _, _ = sender.RouteToAll(within(t, time.Second), g, app, nil) }) // Some roots are cut off.
			}
			calls.Wait()
		}
		send()
		c.Partition(away)
		send()
		c.Kill(sender)
		c.Net.HealPartitions()
		sleep(30 * time.Second)
		if got.Load() != 2*topics {
			t.Errorf("%d of %d messages have arrived", got.Load(), 2*topics)
		}
	})
}

// A subscription has a beginning, also if older messages are still kept for another subscriber.
func TestTopicCountsOnlyOwnSubscription(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, l := newTopic(t, p2ptest.Config{Seed: 1}, 5, tapestry.WithRepairBuffer(5*time.Minute, 1<<20))
		sender, late, returning := c.Live[0], c.Live[1], c.Live[2]
		feed := func(count int) {
			for range count {
				l.send(t.Context(), sender, time.Second)
				sleep(5 * time.Second)
			}
		}
		feed(1)
		c.Kill(c.Live[4])
		check(t, returning.UnpublishObject(t.Context(), topic, app))
		feed(45) // The roots drop the dead one, so that the later messages are settled.
		for _, m := range []*nodetest.Member{late, returning} {
			check(t, m.PublishObject(t.Context(), topic, app))
		}
		feed(4)
		for _, m := range []*nodetest.Member{late, returning} {
			if got, missed := l.of(m); missed > 0 || got[len(got)-1] != len(l.calls)-1 {
				t.Errorf("it has %v, and was told of %d", got, missed)
			}
		}
	})
}

// A message that is kept for a subscriber that has left is stale. A late subscriber gets it only
// from another subscriber, while the sender is silent, and is then told of the gap that follows.
func TestTopicLateSubscriberHasNoSilentGap(t *testing.T) {
	t.Parallel()
	for pause, want := range map[time.Duration]string{0: "[6 7] 0", 20 * time.Second: "[1 6 7] 4"} {
		synctest.Test(t, func(t *testing.T) {
			c, l := newTopic(t, p2ptest.Config{Seed: 1}, 4)
			sender, late := c.Live[0], c.Live[1]
			feed := func(count int) {
				for range count {
					l.send(t.Context(), sender, time.Second)
					sleep(time.Second)
				}
			}
			feed(1)
			c.Shutdown(c.Live[3])
			feed(5)
			check(t, late.PublishObject(t.Context(), topic, app))
			sleep(pause)
			feed(2)
			if got, missed := l.of(late); fmt.Sprint(got, missed) != want {
				t.Errorf("after a pause of %v, it has %v, and was told of %d; want %s", pause, got, missed, want)
			}
		})
	}
}

// A restarted sender lists a message that it had kept for a subscriber that has left. A node that
// has started since would refuse that message, and so does not wait for it.
func TestTopicNewNodeWaitsForNoOlderMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, l := newTopic(t, p2ptest.Config{Seed: 1}, 4)
		sender := c.Live[0]
		l.send(t.Context(), sender, time.Second)
		c.Shutdown(c.Live[3])
		l.send(t.Context(), sender, time.Second)
		c.Shutdown(sender)
		sender = c.Restart(sender, sender.Disk)
		l.send(t.Context(), sender, time.Second)
		late := c.Add()
		check(t, late.PublishObject(t.Context(), topic, app))
		report := l.send(t.Context(), sender, time.Second)
		if got, missed := l.of(late); fmt.Sprint(got, missed) != "[3] 0" || report.Failed > 0 {
			t.Errorf("it has %v, and was told of %d; report: %+v", got, missed, report)
		}
	})
}

// The oldest repaired messages list predecessors that have expired since. Neither the subscriber
// nor the sender waits for those.
func TestTopicWaitsForNoExpiredMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, l := newTopic(t, p2ptest.Config{Seed: 1}, 4, tapestry.WithRepairBuffer(8*time.Second, 1<<20))
		sender, away := c.Live[0], c.Live[3]
		feed := func(count int) (longest time.Duration) {
			for range count {
				began := time.Now()
				l.send(t.Context(), sender, 20*time.Second)
				longest = max(longest, time.Since(began))
				sleep(500 * time.Millisecond)
			}
			return longest
		}
		feed(1)
		c.Kill(away)
		feed(24)
		away = c.Restart(away, away.Disk)
		longest := feed(12)
		got, missed := l.of(away)
		if longest > 2*time.Second || missed == 0 || len(got)+missed != len(l.calls) {
			t.Errorf("a call took %v; of %d messages, it has %v, and was told of %d", longest, len(l.calls), got, missed)
		}
	})
}
