package p2p_test

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// While one neighbor floods a node with expensive messages, the p99 latency of other neighbors'
// messages and of local requests must less than double.
func TestLoopFairnessUnderFlood(t *testing.T) {
	t.Parallel()
	baseline, baselineLocal := latencies(t, false)
	flooded, floodedLocal := latencies(t, true)
	t.Logf("p99 %v without the flood, %v with it; of local requests %v and %v", baseline, flooded, baselineLocal, floodedLocal)
	if flooded >= 2*baseline {
		t.Errorf("p99 %v with the flood, %v without", flooded, baseline)
	}
	if floodedLocal >= 2*baselineLocal {
		t.Errorf("p99 of local requests %v with the flood, %v without", floodedLocal, baselineLocal)
	}
}

// latencies returns the p99 latency, from sending to the end of processing, of messages from eight
// neighbors and of local requests. Every 50 ms each neighbor sends two messages that take 1 ms to
// process. A flood message takes 5 ms.
func latencies(t *testing.T, flood bool) (p99, local time.Duration) {
	const neighbors, rounds, cheap, expensive = 8, 100, time.Millisecond, 5 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, neighbors+2, p2p.Config{QueueFrames: 1 << 16})
		node, flooder, others := s[0], s[1], s[2:]
		for _, x := range s[1:] {
			x.Act(func(w env.World) { w.SendDial(node.ID(), beacon(0), env.Required) })
		}
		time.Sleep(time.Second)
		var mu sync.Mutex
		var took, tookLocal []time.Duration
		begin := time.Now()
		node.onStep.set(func(_ env.World, from idspace.ID, m wire.Message) {
			if from == flooder.ID() {
				time.Sleep(expensive)
				return
			}
			time.Sleep(cheap)
			mu.Lock()
			defer mu.Unlock()
			took = append(took, time.Since(begin)-time.Duration(m.(*wire.Beacon).Seq))
		})
		if flood {
			flooder.Act(func(w env.World) {
				for range 10_000 {
					w.Send(node.ID(), beacon(0))
				}
			})
			time.Sleep(time.Second)
		}
		for i := range rounds {
			for _, x := range others {
				x.Act(func(w env.World) {
					for range 2 {
						w.Send(node.ID(), beacon(int(time.Since(begin))))
					}
				})
			}
			time.Sleep(20*time.Millisecond + time.Duration(i)*71*time.Microsecond)
			asked := time.Now()
			node.Act(func(env.World) { time.Sleep(expensive) })
			tookLocal = append(tookLocal, time.Since(asked))
			time.Sleep(30*time.Millisecond - time.Since(asked))
		}
		time.Sleep(time.Second)
		if len(took) != 2*neighbors*rounds {
			t.Errorf("%d messages arrived", len(took))
		}
		p99, local = percentile(took, 99), percentile(tookLocal, 99)
	})
	return p99, local
}

func percentile(all []time.Duration, p int) time.Duration {
	slices.Sort(all)
	return all[len(all)*p/100]
}

// An urgent message must not wait behind expensive pointer messages from the same neighbor.
func TestLoopUrgentMessagesOvertake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const each = 5 * time.Millisecond
		_, s := startNodes(t, 2, p2p.Config{})
		node, neighbor := s[0], s[1]
		var answered atomic.Int64 // latency of the urgent message, in ns
		var pointers atomic.Int32
		begin := time.Now()
		node.onStep.set(func(_ env.World, _ idspace.ID, m wire.Message) {
			switch m := m.(type) {
			case *wire.RefreshReply:
				time.Sleep(each)
				pointers.Add(1)
			case *wire.Ack:
				answered.Store(int64(time.Since(begin)) - int64(m.Tx))
			}
		})
		neighbor.Act(func(w env.World) {
			w.SendDial(node.ID(), beacon(0), env.Required)
			for range 60 {
				w.Send(node.ID(), &wire.RefreshReply{})
			}
		})
		time.Sleep(100 * time.Millisecond)
		neighbor.Act(func(w env.World) { w.Send(node.ID(), &wire.Ack{Tx: uint64(time.Since(begin))}) })
		time.Sleep(30 * time.Millisecond) // covers 5 ms of latency and a running step of 5 ms
		if waited, before := time.Duration(answered.Load()), pointers.Load(); before > 30 || waited == 0 || waited > 2*each {
			t.Errorf("processed after %v and %d pointer messages", waited, before)
		}
		time.Sleep(time.Second)
		if n := pointers.Load(); n != 60 {
			t.Errorf("%d pointer messages arrived", n)
		}
	})
}

// A Leave must be processed after all earlier beacons, because a later beacon would revive the
// peer.
func TestLoopProcessesLeaveLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const many = 40
		_, s := startNodes(t, 2, p2p.Config{})
		node, neighbor := s[0], s[1]
		var beacons, before atomic.Int32
		node.onStep.set(func(_ env.World, _ idspace.ID, m wire.Message) {
			switch m.(type) {
			case *wire.Beacon:
				time.Sleep(5 * time.Millisecond)
				beacons.Add(1)
			case *wire.Leave:
				before.Store(beacons.Load())
			}
		})
		neighbor.Act(func(w env.World) {
			for i := range many {
				w.SendDial(node.ID(), beacon(i), env.Required)
			}
			w.Send(node.ID(), &wire.Leave{})
		})
		time.Sleep(time.Second)
		if before.Load() != many {
			t.Errorf("Leave was processed after %d of %d beacons", before.Load(), many)
		}
	})
}

func TestLoopTimeAndTimerOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		n := s[0]
		key := func(i int) env.TimerKey { return env.TimerKey{Machine: env.Routing, N: uint64(i)} }
		n.Act(func(w env.World) {
			before := w.Now()
			time.Sleep(time.Millisecond)
			if w.Now() != before {
				t.Error("time moved within a step")
			}
			w.SetTimer(key(3), 30*time.Millisecond)
			w.SetTimer(key(1), 10*time.Millisecond)
			w.SetTimer(key(2), 10*time.Millisecond)
			w.SetTimer(key(4), 10*time.Millisecond)
			w.SetTimer(key(1), 20*time.Millisecond) // replaces the first timer 1
			w.StopTimer(key(4))
		})
		time.Sleep(time.Second)
		var order []uint64
		n.mu.Lock()
		defer n.mu.Unlock()
		for _, k := range n.firedTimers {
			order = append(order, k.N)
		}
		if len(order) != 3 || order[0] != 2 || order[1] != 1 || order[2] != 3 {
			t.Errorf("timers fired in order %v, want 2 1 3", order)
		}
	})
}

// The second Act returns only if the loop runs tasks between the firings of the timer.
func TestLoopIsNotStarvedByTimer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		n, key, fired := s[0], env.TimerKey{Machine: env.Routing}, make(chan struct{}, 1)
		n.onTimer.set(func(w env.World, k env.TimerKey) {
			w.SetTimer(k, 0)
			select {
			case fired <- struct{}{}:
			default:
			}
		})
		n.Act(func(w env.World) { w.SetTimer(key, 0) })
		for range 3 {
			<-fired
		}
		n.Act(func(w env.World) { w.StopTimer(key) })
	})
}

// Background work continues from a timer. On a slow machine, that is due again whenever it ends.
func TestLoopSharesTimeBetweenTimersAndMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const chunk, message = 50 * time.Millisecond, time.Millisecond
		_, s := startNodes(t, 2, p2p.Config{QueueFrames: 1 << 16})
		node, neighbor, key := s[0], s[1], env.TimerKey{Machine: env.Routing}
		neighbor.Act(func(w env.World) { w.SendDial(node.ID(), beacon(0), env.Required) })
		time.Sleep(time.Second)
		var inTimers, inMessages atomic.Int64
		node.onTimer.set(func(w env.World, k env.TimerKey) {
			w.SetTimer(k, chunk/5)
			time.Sleep(chunk)
			inTimers.Add(int64(chunk))
		})
		node.onStep.set(func(env.World, idspace.ID, wire.Message) {
			time.Sleep(message)
			inMessages.Add(int64(message))
		})
		node.Act(func(w env.World) { w.SetTimer(key, 0) })
		neighbor.Act(func(w env.World) {
			for range 2000 {
				w.Send(node.ID(), beacon(0))
			}
		})
		time.Sleep(2 * time.Second)
		timers, messages := time.Duration(inTimers.Load()), time.Duration(inMessages.Load())
		if min(timers, messages) < 800*time.Millisecond {
			t.Errorf("of 2 s, timers got %v and messages %v, want about half each", timers, messages)
		}
		node.Act(func(w env.World) { w.StopTimer(key) })
	})
}

// A process may be paused inside a timer, and then finds its queues full.
func TestLoopBoundsDelayOfTimers(t *testing.T) {
	const message = 10 * time.Millisecond
	for _, pause := range []time.Duration{900 * time.Millisecond, 1100 * time.Millisecond, 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			_, s := startNodes(t, 2, p2p.Config{QueueFrames: 1 << 16})
			node, neighbor := s[0], s[1]
			neighbor.Act(func(w env.World) { w.SendDial(node.ID(), beacon(0), env.Required) })
			time.Sleep(time.Second)
			var resumed time.Time
			delay := make(chan time.Duration, 1)
			node.onTimer.set(func(w env.World, k env.TimerKey) {
				if !resumed.IsZero() {
					delay <- time.Since(resumed)
					return
				}
				w.SetTimer(k, 0)
				time.Sleep(pause)
				resumed = time.Now()
			})
			node.onStep.set(func(env.World, idspace.ID, wire.Message) { time.Sleep(message) })
			node.Act(func(w env.World) { w.SetTimer(env.TimerKey{Machine: env.Routing}, 0) })
			neighbor.Act(func(w env.World) {
				for range 300 {
					w.Send(node.ID(), beacon(0))
				}
			})
			if got, want := <-delay, min(pause, time.Second); (got - want).Abs() > 2*message {
				t.Errorf("after a pause of %v, the next timer waited %v, want %v", pause, got, want)
			}
		})
	}
}

// The state machine must see the current time outside its steps too, or it would miss a pause.
func TestLoopUpdatesTimeForInspect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := startNodes(t, 1, p2p.Config{})
		var world env.World
		s[0].Act(func(w env.World) { world = w })
		time.Sleep(123 * time.Millisecond)
		s[0].Inspect(func(node.View) {
			if lag := time.Since(s[0].WallTime(world.Now())); lag != 0 {
				t.Errorf("the time is %v behind", lag)
			}
		})
	})
}
