package p2p_test

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// One neighbor sends expensive messages as fast as it can. For the others, the time from sending a
// message to the end of its step less than doubles.
func TestAFloodOfExpensiveMessagesDelaysOthersLittle(t *testing.T) {
	calm, calmLocal := latencies(t, false)
	flooded, floodedLocal := latencies(t, true)
	t.Logf("p99 %v without the flood, %v with it; of local requests %v and %v", calm, flooded, calmLocal, floodedLocal)
	if flooded >= 2*calm {
		t.Errorf("p99 %v with the flood, %v without", flooded, calm)
	}
	if floodedLocal >= 2*calmLocal {
		t.Errorf("p99 of local requests %v with the flood, %v without", floodedLocal, calmLocal)
	}
}

// latencies returns the p99 of the messages that eight neighbors send to a node, and of local
// requests. Every 50 ms each neighbor sends two messages of 1 ms. One of the flood takes 5 ms.
func latencies(t *testing.T, flood bool) (p99, local time.Duration) {
	const neighbors, rounds, cheap, expensive = 8, 100, time.Millisecond, 5 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		_, s := sites(t, neighbors+2, p2p.Config{QueueFrames: 1 << 16})
		node, flooder, others := s[0], s[1], s[2:]
		for _, x := range s[1:] {
			x.Act(func(w env.World) { w.SendDial(node.ID(), beacon(0)) })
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

// A neighbor passes on pointers of others, which take long. Its own requests do not wait for them.
func TestRequestsDoNotWaitForPointersOfTheSameNeighbor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const each = 5 * time.Millisecond
		_, s := sites(t, 2, p2p.Config{})
		node, neighbor := s[0], s[1]
		var answered atomic.Int64 // in ns since the request was sent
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
			w.SendDial(node.ID(), beacon(0))
			for range 60 {
				w.Send(node.ID(), &wire.RefreshReply{})
			}
		})
		time.Sleep(100 * time.Millisecond)
		neighbor.Act(func(w env.World) { w.Send(node.ID(), &wire.Ack{Tx: uint64(time.Since(begin))}) })
		time.Sleep(30 * time.Millisecond) // the way takes 5 ms, and the step that is under way as much
		if waited, before := time.Duration(answered.Load()), pointers.Load(); before > 30 || waited == 0 || waited > 2*each {
			t.Errorf("answered after %v and %d messages about pointers", waited, before)
		}
		time.Sleep(time.Second)
		if n := pointers.Load(); n != 60 {
			t.Errorf("%d messages about pointers arrived", n)
		}
	})
}

// A sign of life that is decided after a goodbye would bring the peer back.
func TestAGoodbyeIsDecidedLast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const many = 40
		_, s := sites(t, 2, p2p.Config{})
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
				w.SendDial(node.ID(), beacon(i))
			}
			w.Send(node.ID(), &wire.Leave{})
		})
		time.Sleep(time.Second)
		if before.Load() != many {
			t.Errorf("the goodbye was decided after %d of %d signs of life", before.Load(), many)
		}
	})
}

func TestAStepSeesOneTimeAndTimersComeInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, s := sites(t, 1, p2p.Config{})
		n := s[0]
		key := func(i int) env.TimerKey { return env.TimerKey{Machine: env.Routing, N: uint64(i)} }
		n.onTimer.set(func(w env.World, k env.TimerKey) {
			if k.N == 9 {
				w.SetTimer(k, 0) // due at once, again and again: others must still have their turn
			}
		})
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
			w.SetTimer(key(1), 20*time.Millisecond) // instead of the first
			w.StopTimer(key(4))
		})
		time.Sleep(time.Second)
		var order []uint64
		n.mu.Lock()
		defer n.mu.Unlock()
		for _, k := range n.rings {
			order = append(order, k.N)
		}
		if len(order) != 3 || order[0] != 2 || order[1] != 1 || order[2] != 3 {
			t.Errorf("timers came as %v, want 2 1 3", order)
		}
	})
}
