package mux

import (
	"context"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func echo(c *Conn) {
	io.Copy(c, c)
	c.Close()
}

// roundTrip returns how long one byte takes to return.
func roundTrip(t *testing.T, c *Conn) time.Duration {
	t.Helper()
	began := time.Now()
	c.Write([]byte{1})
	if _, err := c.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	return time.Since(began)
}

// flood writes to c for the given time, and returns the number of bytes.
func flood(c *Conn, d time.Duration) (total int) {
	c.SetWriteDeadline(time.Now().Add(d))
	defer c.SetWriteDeadline(time.Time{})
	for block := make([]byte, 1<<17); ; {
		n, err := c.Write(block)
		total += n
		if err != nil {
			return total
		}
	}
}

func TestHeavyConnsDoNotDelayCalls(t *testing.T) {
	for _, heavy := range []int{0, 1, maxLanes, maxLanes + 1} {
		synctest.Test(t, func(t *testing.T) {
			n := (&testNet{delay: fixed(10 * time.Millisecond), rate: 200_000}).start(t, func(c *Conn) {
				if c.id == 1 {
					echo(c)
				} else {
					flood(c, 10*time.Second)
				}
			})
			calls := n.open(t)
			for range heavy {
				go io.Copy(io.Discard, n.open(t))
			}
			sleep(5 * time.Second)
			if took, lanes := roundTrip(t, calls), len(n.kinds())-1; took > 21*time.Millisecond || lanes != min(heavy, maxLanes) {
				t.Errorf("beside %d downloads on %d lanes, a call takes %v", heavy, lanes, took)
			}
			sleep(time.Minute)
			if kinds := n.kinds(); !slices.Equal(kinds, []Kind{Shared}) {
				t.Errorf("idle connections keep paths %v", kinds)
			}
		})
	}
}

func TestWindowFollowsBandwidthTimesDelay(t *testing.T) {
	for _, rate := range []int{100_000, 12_000_000} {
		for _, rtt := range []time.Duration{time.Millisecond, 200 * time.Millisecond} {
			synctest.Test(t, func(t *testing.T) {
				const size = 1 << 30
				n := (&testNet{delay: fixed(rtt / 2), rate: rate, budget: NewBudget(size)}).start(t, func(c *Conn) { io.Copy(io.Discard, c) })
				c := n.open(t)
				sleep(time.Second)
				flood(c, 4*time.Second)
				got := flood(c, 5*time.Second) / 5
				var window int
				n.server.locked(func() { window = n.server.conns[c.id].in.window })
				if product := int(float64(rate) * rtt.Seconds()); got < rate*9/10 || window > max(4*initialWindow, 8*product) {
					t.Errorf("rate %d, RTT %v: %d bytes a second with a window of %d", rate, rtt, got, window)
				}
				sleep(time.Minute)
				if left := n.budget.left.Load(); left != size {
					t.Errorf("an idle connection keeps %d bytes of the budget", size-left)
				}
			})
		}
	}
}

func TestSessionTakesBestPath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := (&testNet{delay: fixed(time.Millisecond)}).start(t, echo)
		c := n.open(t)
		expect := func(calls int, wait time.Duration, want Kind) {
			t.Helper()
			sleep(wait)
			for range calls {
				roundTrip(t, c)
			}
			if got := n.kinds(); !slices.Equal(got, []Kind{want}) {
				t.Errorf("paths %v, want one of kind %d", got, want)
			}
		}
		n.relayed.Store(true)
		n.wire(0).Close()
		expect(1, time.Minute, Relayed)
		n.relayed.Store(false)
		expect(1, 2*sweepInterval, Shared)
		expect(busyFrames, 0, Dedicated)
		expect(1, time.Minute, Shared)
	})
}

func TestWriterBlocksDuringOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := (&testNet{delay: fixed(time.Millisecond)}).start(t, echo)
		c := n.open(t)
		n.down.Store(true)
		if got := flood(c, time.Minute); got != initialWindow {
			t.Errorf("%d bytes were buffered", got)
		}
	})
}

// A frame takes longer than a new path, and arrives in parts that are seconds apart.
func TestUploadOnVerySlowLinkProgresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, rate = 300_000, 2000
		received := make(chan int64, 1)
		n := (&testNet{delay: fixed(time.Millisecond), rate: rate}).start(t, func(c *Conn) {
			c.SetReadDeadline(time.Now().Add(2 * size / rate * time.Second))
			n, _ := io.CopyN(io.Discard, c, size)
			received <- n
		})
		go n.open(t).Write(make([]byte, size))
		if got := <-received; got != size {
			t.Errorf("%d of %d bytes arrived", got, size)
		}
	})
}

// On a very slow link, lanes of any kind can take too long for their first frame.
func TestLanesThatStallAreAvoided(t *testing.T) {
	for _, stalls := range [][]Kind{{Dedicated}, {Dedicated, Shared}} {
		synctest.Test(t, func(t *testing.T) {
			const rate, seconds = 20_000, 1200
			n := (&testNet{delay: fixed(time.Millisecond), rate: rate, stalls: stalls}).start(t, func(c *Conn) { io.Copy(io.Discard, c) })
			if got := flood(n.open(t), seconds*time.Second) / seconds; got < rate*8/10 {
				t.Errorf("if kinds %v stall: %d bytes a second", stalls, got)
			}
		})
	}
}

func TestLanesRetryTCPAfterTimeout(t *testing.T) {
	for name, test := range map[string]struct {
		err      error
		failFor  time.Duration
		busyFor  time.Duration
		want     Kind
		maxDials int32 // after the first attempts
	}{
		"slow once": {context.DeadlineExceeded, time.Second, time.Hour, Dedicated, maxLanes},
		"dropped":   {context.DeadlineExceeded, time.Hour, time.Hour, Shared, 4},
		"refused":   {errBroken, time.Hour, time.Hour, Shared, 0},
		"finished":  {context.DeadlineExceeded, time.Second, time.Second, Shared, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			var dials atomic.Int32
			began := time.Now()
			n := &testNet{delay: fixed(time.Millisecond), rate: 200_000, dialTCP: func() error {
				dials.Add(1)
				if time.Since(began) < test.failFor {
					return test.err
				}
				return nil
			}}
			n.start(t, func(c *Conn) { flood(c, test.busyFor) })
			for range maxLanes {
				go io.Copy(io.Discard, n.open(t))
			}
			sleep(4 * time.Second)
			dials.Store(0)
			sleep(2 * time.Minute)
			kinds := n.kinds()
			lanes := slices.DeleteFunc(kinds[1:], func(k Kind) bool { return k == test.want })
			if len(lanes) > 0 || dials.Load() > test.maxDials {
				t.Errorf("%s: paths %v after %d further dials", name, n.kinds(), dials.Load())
			}
		})
	}
}

func TestServerBoundsPaths(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := (&testNet{delay: fixed(time.Millisecond)}).start(t, echo)
		c := n.open(t)
		for opened := 2; opened <= maxPaths+1; opened++ {
			n.Dial(t.Context(), Shared)
			roundTrip(t, c)
			n.server.locked(func() {
				if got := len(n.server.paths); got != min(opened, maxPaths) {
					t.Errorf("the server keeps %d of %d paths", got, opened)
				}
			})
		}
	})
}

func TestClientBoundsConns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := (&testNet{delay: fixed(time.Millisecond)}).start(t, echo)
		n.client.locked(func() {
			for id := range uint32(maxConns - 1) {
				n.client.newConn(maxConns+id, testAddr, testAddr, time.Hour)
			}
		})
		last := n.open(t)
		if _, err := n.channel.Open(t.Context()); err != Busy {
			t.Errorf("above the limit: %v", err)
		}
		last.Reset()
		roundTrip(t, n.open(t))
	})
}

func TestEndSparesPeerTheGrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := (&testNet{delay: fixed(time.Millisecond)}).start(t, echo)
		n.open(t)
		n.client.End(t.Context())
		synctest.Wait()
		if n.held.Load() != 0 {
			t.Error("the server keeps the connection")
		}
	})
}
