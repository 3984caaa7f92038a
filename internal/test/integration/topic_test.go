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
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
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
	runs   map[tapestry.ID][]topicRun    // for each element of got
	delays map[tapestry.ID]time.Duration // of each handler
	// react, if not nil, runs at the end of each handler.
	react  func(ctx context.Context, m *nodetest.Member, number int)
	active int // handlers
}

// A topicRun is one call of a handler.
type topicRun struct {
	began time.Time
	ended time.Time // zero while it runs
}

type topicCall struct {
	from            tapestry.ID
	began, returned time.Time // returned is zero if the sender has crashed first
	forgotten       bool      // the sender has restarted without a record of the call
}

// newTopic returns a cluster whose first two members only send.
func newTopic(t *testing.T, network p2ptest.Config, size int, opts ...tapestry.Option) (*nodetest.Cluster, *topicLog) {
	c := nodetest.NewClusterOn(t, network, opts...)
	l := &topicLog{got: map[tapestry.ID][]int{}, missed: map[tapestry.ID]int{}, runs: map[tapestry.ID][]topicRun{}, delays: map[tapestry.ID]time.Duration{}}
	c.BeforeJoin(func(m *nodetest.Member) {
		m.Handle(app, tapestry.HandlerFunc(func(ctx context.Context, in tapestry.Message) ([]byte, error) {
			number, _ := strconv.Atoi(string(in.Payload))
			l.mu.Lock()
			if in.From != l.calls[number].from || !in.Authenticated {
				t.Errorf("message %d: %+v", number, in)
			}
			l.got[m.ID()] = append(l.got[m.ID()], number)
			l.missed[m.ID()] += int(in.Missed)
			delay, react, run := l.delays[m.ID()], l.react, len(l.runs[m.ID()])
			l.runs[m.ID()] = append(l.runs[m.ID()], topicRun{began: time.Now()})
			l.active++
			l.mu.Unlock()
			time.Sleep(delay) // bubble: that of the test
			if react != nil {
				react(ctx, m, number)
			}
			l.mu.Lock()
			defer l.mu.Unlock()
			l.runs[m.ID()][run].ended = time.Now()
			l.active--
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
func (l *topicLog) send(crashed context.Context, from *nodetest.Member, timeout time.Duration) tapestry.MulticastReport {
	return l.sendWith(context.Background(), crashed, from, timeout)
}

func (l *topicLog) sendWith(ctx, crashed context.Context, from *nodetest.Member, timeout time.Duration) tapestry.MulticastReport {
	l.mu.Lock()
	number := len(l.calls)
	l.calls = append(l.calls, topicCall{from: from.ID(), began: time.Now()})
	l.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	report, _ := from.RouteToAll(ctx, topic, app, []byte(strconv.Itoa(number))) // Even a call that fails is ordered.
	l.mu.Lock()
	defer l.mu.Unlock()
	if crashed.Err() == nil {
		l.calls[number].returned = time.Now()
	}
	return report
}

func (l *topicLog) setDelay(m *nodetest.Member, delay time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.delays[m.ID()] = delay
}

// echo makes the handlers of m publish after every third message, also after its own. They pass on
// their context for every other one. No such call may last until the handler's context ends.
func (l *topicLog) echo(t *testing.T, m *nodetest.Member) {
	left := 8
	l.mu.Lock()
	defer l.mu.Unlock()
	l.react = func(handler context.Context, at *nodetest.Member, number int) {
		l.mu.Lock()
		publishes := at == m && number%3 == 0 && left > 0
		if publishes {
			left--
		}
		l.mu.Unlock()
		if !publishes {
			return
		}
		l.sendWith([]context.Context{handler, context.Background()}[number%2], t.Context(), m, time.Minute)
		if handler.Err() != nil {
			t.Errorf("the handler of %d has stalled in its call", number)
		}
	}
}

// drain waits for the backlogs of the handlers.
func (l *topicLog) drain() {
	for active := true; active; {
		sleep(15 * time.Second)
		l.mu.Lock()
		active = l.active > 0
		l.mu.Unlock()
	}
}

// forget records a restart of a sender. With a datastore, it forgets only calls that were running.
func (l *topicLog) forget(sender *nodetest.Member, hasDatastore bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, c := range l.calls {
		l.calls[i].forgotten = c.forgotten || (c.from == sender.ID() && (!hasDatastore || c.returned.IsZero()))
	}
}

func (l *topicLog) of(m *nodetest.Member) (got []int, missed int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.got[m.ID()]), l.missed[m.ID()]
}

// Agreement, order and at most once hold in random histories of crashes, partitions and loss, with
// slow and publishing handlers, short deadlines, long quiet times, late subscribers and senders
// without a datastore.
func TestTopicHistories(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(1, 2, 30)), func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 7))
			limits := tapestry.Limits{ServersPerGUID: []int{0, 0, 4}[seed%3]} // With 4, messages are multicast.
			c, l := newTopic(t, p2ptest.Config{Seed: seed, QUIC: true}, 9, tapestry.WithLimits(limits), tapestry.WithRepairBuffer(5*time.Minute, 1<<20))
			senders, subscribers := slices.Clone(c.Live[:2]), slices.Clone(c.Live[2:])
			steady := subscribers[0]      // It always runs.
			stateless := rng.IntN(3) == 0 // applies to the second sender
			for _, m := range subscribers {
				l.setDelay(m, []time.Duration{0, 0, 0, 50 * time.Millisecond, 700 * time.Millisecond, 4 * time.Second}[rng.IntN(6)])
			}
			if seed%2 == 0 {
				l.echo(t, steady)
			}
			subscribed := map[tapestry.ID]time.Time{}
			traffic := func() {
				for range 1 + rng.IntN(3) {
					var calls sync.WaitGroup
					for range 1 + rng.IntN(3)/2 {
						from, timeout := senders[rng.IntN(2)], []time.Duration{200 * time.Millisecond, time.Second, 3 * time.Second, 10 * time.Second}[rng.IntN(4)]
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
				var disk *nodetest.Disk
				if !stateless || i == 0 {
					disk = from.Disk.Snapshot(t)
				}
				c.Remove(from)
				l.forget(from, disk != nil)
				sleep(time.Duration(rng.IntN(5)) * time.Second)
				senders[i] = c.Restart(from, disk)
			}
			for round := range 5 {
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
				c.Net.SetLoss(0)
				if seed%5 == 0 && round == 2 { // All copies expire.
					sleep(15 * time.Minute)
				}
				if rng.IntN(2) == 0 {
					crashSender()
				}
				if c.Net.HealPartitions(); disk != nil {
					subscribers[i] = c.Restart(away, disk)
				}
				if rng.IntN(4) == 0 {
					late := c.Add()
					sleep(2 * time.Second) // It refuses the retransmissions of its first second.
					if rng.IntN(2) == 0 {  // The next message is kept for one that has left.
						last := len(subscribers) - 1
						check(t, subscribers[last].UnpublishObject(t.Context(), topic, app))
						subscribers = subscribers[:last]
						traffic()
					}
					check(t, late.PublishObject(t.Context(), topic, app))
					subscribers, subscribed[late.ID()] = append(subscribers, late), time.Now()
				}
				traffic()
				sleep(time.Duration(rng.IntN(15)) * time.Second)
			}
			sleep(75 * time.Second)
			l.drain()
			l.mu.Lock()
			l.react = nil
			l.mu.Unlock()
			for _, from := range append(senders, steady) { // Only a later message reports a gap.
				l.send(t.Context(), from, 10*time.Second)
			}
			l.drain()
			agreed, _ := l.of(steady)
			for _, m := range subscribers {
				l.check(t, m, agreed, subscribed[m.ID()])
			}
		})
	})
}

// check judges what m has handled. agreed is what another subscriber has.
func (l *topicLog) check(t *testing.T, m *nodetest.Member, agreed []int, subscribed time.Time) {
	got, missed := l.of(m)
	var lost, mustReport []int
	for n, call := range l.calls {
		// A subscription begins earlier if the handler gets an earlier message.
		mayFollow := slices.ContainsFunc(got, func(other int) bool { return l.calls[other].from == call.from && !call.precedes(l.calls[other]) })
		if slices.Contains(got, n) || (call.began.Before(subscribed) && !mayFollow) {
			continue
		}
		counts := slices.ContainsFunc(got, func(other int) bool { return l.calls[other].precedes(call) })
		if lost = append(lost, n); slices.Contains(agreed, n) && !call.forgotten && counts {
			mustReport = append(mustReport, n)
		}
	}
	if missed < len(mustReport) || missed > len(lost) {
		t.Errorf("%v lacks %v, of which others have %v, and was told of %d: %v", m.ID(), lost, mustReport, missed, got)
	} else if len(lost) > 0 {
		t.Logf("%v lacks %v, of which others have %v, and was told of %d", m.ID(), lost, mustReport, missed)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	runs := l.runs[m.ID()]
	for i, first := range got {
		for j := i + 1; j < len(got); j++ {
			a, b := l.calls[first], l.calls[got[j]]
			switch {
			case first == got[j] || b.precedes(a):
				t.Errorf("%v has handled %d before %d: %v", m.ID(), first, got[j], got)
			case a.from == b.from && (runs[i].ended.IsZero() || runs[j].began.Before(runs[i].ended)):
				t.Errorf("%v has not waited for the handler of %d before that of %d", m.ID(), first, got[j])
			}
		}
	}
}

func (c topicCall) precedes(other topicCall) bool {
	return c.from == other.from && !c.returned.IsZero() && c.returned.Before(other.began)
}

// gossipRounds returns the number of rounds that start while f runs.
func gossipRounds(c *nodetest.Cluster, f func()) (n uint64) {
	members := slices.Clone(c.Live)
	for _, m := range members {
		n -= stack.Of(m.Node).Fanout.Rounds()
	}
	f()
	for _, m := range members {
		n += stack.Of(m.Node).Fanout.Rounds()
	}
	return n
}

// Once all have a message, the overlay is as quiet as before, also after a repair.
func TestTopicGossipsOnlyWhileNeeded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, l := newTopic(t, p2ptest.Config{Seed: 1}, 8)
		rounds := func(d time.Duration) uint64 { return gossipRounds(c, func() { sleep(d) }) }
		l.send(t.Context(), c.Live[0], time.Second)
		l.send(t.Context(), c.Live[1], time.Second)
		c.Shutdown(c.Live[1])
		if n := rounds(20 * time.Second); n > 0 {
			t.Errorf("%d rounds although all is well", n)
		}
		c.Partition(c.Live[6])
		const count = 20
		feed := func() {
			for range count {
				l.send(t.Context(), c.Live[0], time.Second)
				sleep(time.Second)
			}
		}
		if n := gossipRounds(c, feed); n > 0 {
			t.Errorf("%d rounds although the sender repairs", n)
		}
		if n := rounds(10 * time.Second); n == 0 || n > 5*5*4 {
			t.Errorf("%d rounds in 10 s, while a subscriber is away and the sender is silent", n)
		}
		c.Net.HealPartitions()
		sleep(25 * time.Second)
		if got, _ := l.of(c.Live[6]); rounds(10*time.Second) > 0 || len(got) != 2+count {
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
