package integration_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/service/fanout"
	"github.com/tapestry-dolr/tapestry/internal/service/stack"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// A topicLog records the numbered messages to a topic, and what each subscriber has handled.
type topicLog struct {
	mu     sync.Mutex
	calls  []topicCall
	got    map[tapestry.ID][]int
	missed map[tapestry.ID]int
	delay  time.Duration // of each handler
}

type topicCall struct {
	from            tapestry.ID
	began, returned time.Time // returned is zero if the sender has crashed first
}

// newTopic returns a cluster whose first two members only send.
func newTopic(t *testing.T, network p2ptest.Config, size int, opts ...tapestry.Option) (*nodetest.Cluster, *topicLog) {
	c := nodetest.NewClusterOn(t, network, opts...)
	l := &topicLog{got: map[tapestry.ID][]int{}, missed: map[tapestry.ID]int{}}
	c.BeforeJoin(func(m *nodetest.Member) {
		m.Handle(app, tapestry.HandlerFunc(func(_ context.Context, in tapestry.Message) ([]byte, error) {
			number, _ := strconv.Atoi(string(in.Payload))
			l.mu.Lock()
			if in.From != l.calls[number].from || !in.Authenticated {
				t.Errorf("message %d: %+v", number, in)
			}
			l.got[m.ID()] = append(l.got[m.ID()], number)
			l.missed[m.ID()] += int(in.Missed)
			delay := l.delay
			l.mu.Unlock()
			time.Sleep(delay) // bubble: that of the test
			return nil, nil
		}))
	})
	for i := range size {
		if m := c.Add(); i >= 2 {
			check(t, m.PublishObject(t.Context(), topic, app))
		}
	}
	sleep(nodetest.SettleTime)
	return c, l
}

// send sends the next message. Its call counts as returned unless crashed is done by then.
func (l *topicLog) send(crashed context.Context, from *nodetest.Member, timeout time.Duration) {
	l.mu.Lock()
	number := len(l.calls)
	l.calls = append(l.calls, topicCall{from: from.ID(), began: time.Now()})
	l.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	_, _ = from.RouteToAll(ctx, topic, app, []byte(strconv.Itoa(number))) // Even a call that fails is ordered.
	l.mu.Lock()
	defer l.mu.Unlock()
	if crashed.Err() == nil {
		l.calls[number].returned = time.Now()
	}
}

func (l *topicLog) of(m *nodetest.Member) (got []int, missed int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.got[m.ID()]), l.missed[m.ID()]
}

// Agreement, order and at most once hold in random histories of crashes, partitions and loss.
func TestTopicHistories(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(1, 2, 30)), func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 7))
			limits := tapestry.Limits{ServersPerGUID: []int{0, 0, 4}[seed%3]} // With 4, messages are multicast.
			c, l := newTopic(t, p2ptest.Config{Seed: seed, QUIC: true}, 9, tapestry.WithLimits(limits), tapestry.WithRepairBuffer(5*time.Minute, 1<<20))
			senders, subscribers := slices.Clone(c.Live[:2]), slices.Clone(c.Live[2:])
			steady := subscribers[0] // It always runs.
			traffic := func() {
				for range 1 + rng.IntN(3) {
					var calls sync.WaitGroup
					for range 1 + rng.IntN(3)/2 {
						from, timeout := senders[rng.IntN(2)], time.Duration(1+rng.IntN(3))*time.Second
						calls.Go(func() { l.send(t.Context(), from, timeout) })
					}
					calls.Wait()
					sleep(time.Duration(1+rng.IntN(300)) * time.Millisecond)
				}
			}
			crashSender := func() {
				i := rng.IntN(2)
				running, crash := context.WithCancel(t.Context())
				from := senders[i]
				go l.send(running, from, 3*time.Second)
				sleep(time.Duration(1+rng.IntN(30)) * time.Millisecond)
				crash()
				c.Net.Crash(from.Index)
				disk := from.Disk.Snapshot(t)
				c.Remove(from)
				sleep(time.Duration(rng.IntN(5)) * time.Second)
				senders[i] = c.Restart(from, disk)
			}
			for range 5 {
				i := 1 + rng.IntN(len(subscribers)-1)
				away, fault := subscribers[i], rng.IntN(4)
				t.Logf("fault %d of %v from message %d on", fault, away.ID(), len(l.calls))
				var disk *nodetest.Disk
				switch fault {
				case 0:
					c.Net.Crash(away.Index)
					disk = away.Disk.Snapshot(t)
					c.Remove(away)
				case 1:
					c.Partition(away)
				case 2:
					c.Net.SetLoss(0.2)
				}
				traffic()
				if c.Net.SetLoss(0); rng.IntN(2) == 0 {
					crashSender()
				}
				if c.Net.HealPartitions(); disk != nil {
					subscribers[i] = c.Restart(away, disk)
				}
				traffic()
				sleep(time.Duration(rng.IntN(15)) * time.Second)
			}
			sleep(90 * time.Second)
			agreed, _ := l.of(steady)
			for _, m := range subscribers {
				l.check(t, m, agreed)
			}
		})
	})
}

func (l *topicLog) check(t *testing.T, m *nodetest.Member, agreed []int) {
	got, missed := l.of(m)
	lacking := slices.DeleteFunc(slices.Clone(agreed), func(n int) bool { return slices.Contains(got, n) })
	if len(lacking) > missed {
		t.Errorf("%v lacks %v, and was told of %d: %v", m.ID(), lacking, missed, got)
	} else if missed > 0 {
		t.Logf("%v was told that it lacks %v", m.ID(), lacking)
	}
	for i, first := range got {
		for _, second := range got[i+1:] {
			a, b := l.calls[first], l.calls[second]
			if first == second || (a.from == b.from && !b.returned.IsZero() && b.returned.Before(a.began)) {
				t.Errorf("%v has handled %d before %d: %v", m.ID(), first, second, got)
			}
		}
	}
}

// Once all have a message, the overlay is as quiet as before, also after a repair.
func TestTopicGossipsOnlyWhileNeeded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, l := newTopic(t, p2ptest.Config{Seed: 1}, 8)
		rounds := func(d time.Duration) (n uint64) {
			for _, m := range c.Live {
				n -= stack.Of(m.Node).Fanout.Rounds()
			}
			sleep(d)
			for _, m := range c.Live {
				n += stack.Of(m.Node).Fanout.Rounds()
			}
			return n
		}
		l.send(t.Context(), c.Live[0], time.Second)
		l.send(t.Context(), c.Live[1], time.Second)
		c.Shutdown(c.Live[1])
		if n := rounds(20 * time.Second); n > 0 {
			t.Errorf("%d rounds although all is well", n)
		}
		c.Partition(c.Live[6])
		for range 3 {
			l.send(t.Context(), c.Live[0], time.Second)
		}
		if n := rounds(5 * time.Second); n == 0 || n > 5*5*4 {
			t.Errorf("%d rounds in 5 s, while a subscriber is away", n)
		}
		c.Net.HealPartitions()
		sleep(25 * time.Second)
		if got, _ := l.of(c.Live[6]); rounds(10*time.Second) > 0 || len(got) != 5 {
			t.Errorf("the gossip continues, and the subscriber has %v", got)
		}
	})
}

// A message that nobody keeps holds up nothing, and the subscriber learns of it.
func TestTopicReportsGap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, l := newTopic(t, p2ptest.Config{Seed: 1}, 5, tapestry.WithRepairBuffer(0, 0))
		away := c.Live[4]
		l.send(t.Context(), c.Live[0], time.Second)
		c.Net.Crash(away.Index)
		disk := away.Disk.Snapshot(t)
		c.Remove(away)
		l.send(t.Context(), c.Live[0], time.Second)
		away = c.Restart(away, disk)
		late := c.Add()
		check(t, late.PublishObject(t.Context(), topic, app))
		sleep(10 * time.Second)
		l.send(t.Context(), c.Live[0], time.Second)
		if got, missed := l.of(late); fmt.Sprint(got, missed) != "[2] 0" {
			t.Errorf("a new subscriber has %v, and was told of %d", got, missed)
		}
		if got, missed := l.of(away); fmt.Sprint(got, missed) != "[0 2] 1" {
			t.Errorf("it has %v, and was told of %d", got, missed)
		}
		sender := c.Live[0]
		c.Kill(away)
		l.send(t.Context(), sender, time.Second)
		c.Kill(sender)
		away, sender = c.Restart(away, away.Disk), c.Restart(sender, sender.Disk)
		sleep(10 * time.Second)
		l.send(t.Context(), sender, 5*time.Second)
		if got, missed := l.of(away); fmt.Sprint(got, missed) != "[0 2 4] 2" {
			t.Errorf("after the sender's restart, it has %v, and was told of %d", got, missed)
		}
	})
}

// A sender that has lost its state cannot name its earlier messages, but their copies prove the
// gap.
func TestTopicReportsGapOfForgetfulSender(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, l := newTopic(t, p2ptest.Config{Seed: 1}, 5)
		sender, steady, away := c.Restart(killed(c, c.Live[0]), nil), c.Live[1], c.Live[3]
		l.send(t.Context(), sender, 5*time.Second)
		const lost = 2
		c.Kill(away)
		for range lost {
			l.send(t.Context(), sender, time.Second)
		}
		sender = c.Restart(killed(c, sender), nil)
		away = c.Restart(away, away.Disk)
		l.send(t.Context(), sender, 5*time.Second)
		sleep(30 * time.Second)
		l.send(t.Context(), sender, 5*time.Second)
		if got, missed := l.of(away); fmt.Sprint(got, missed) != "[0 3 4] 2" {
			t.Errorf("it has %v, and was told of %d", got, missed)
		}
		if got, missed := l.of(steady); fmt.Sprint(got, missed) != "[0 1 2 3 4] 0" {
			t.Errorf("a subscriber that always ran has %v, and was told of %d", got, missed)
		}
	})
}

func killed(c *nodetest.Cluster, m *nodetest.Member) *nodetest.Member {
	c.Kill(m)
	return m
}

// A handler that is slower than its sender keeps the order, and falls behind only so far.
func TestTopicWithSlowHandler(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, l := newTopic(t, p2ptest.Config{Seed: 1}, 3)
		l.delay = 8 * time.Second
		const count = 100
		for range count {
			l.send(t.Context(), c.Live[0], time.Second)
		}
		sleep(5 * fanout.GapTimeout)
		if got, missed := l.of(c.Live[2]); len(got) != count || !slices.IsSorted(got) || missed > 0 {
			t.Errorf("it has %v, and was told of %d", got, missed)
		}
		sleep(l.delay)
	})
}
