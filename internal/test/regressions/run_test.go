//go:build long

package regressions

import (
	"context"
	"encoding/json"
	"flag"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

var (
	seedFlag    = flag.Int64("seed", 0, "the `seed` of the workload that TestWorkload runs")
	variantFlag = flag.Int("variant", 0, "a `number` that varies the timing of its event and its noise")
	figuresFlag = flag.String("figures", "", "the `file` to which it writes the figures")
)

// These times are virtual.
const (
	warmUpDelay     = 30 * time.Second // before the first call
	usualDuration   = 90 * time.Second // of the calls
	eventDelay      = 20 * time.Second // after the first call, plus up to two seconds
	drainDelay      = time.Minute      // for deliveries after the last call
	cancelDelay     = 300 * ms         // after the start of a long poll
	longPollTimeout = time.Minute
)

// TestWorkload runs the workload that the flags select. It is the subprocess of TestCompare.
func TestWorkload(t *testing.T) {
	w := draw(*seedFlag)
	data, err := json.Marshal(run(t, w, *variantFlag))
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%v\n%s", w, data)
	if *figuresFlag == "" {
		return
	}
	if err := os.WriteFile(*figuresFlag, data, 0o600); err != nil {
		t.Fatal(err)
	}
}

// A call that always fails would never get worse.
func TestCallsSucceedWithoutFaults(t *testing.T) {
	for call := range calls {
		t.Run(call, func(t *testing.T) {
			w := workload{
				Call: call, Event: "none", Noise: "none", Callers: 2, Servers: 2, Bystanders: 9, Objects: 20, Bytes: 16,
				Work: 20 * ms, Deadline: 10 * time.Second, Interval: 2 * time.Second, Duration: usualDuration,
			}
			if f := run(t, w, 0); f[failed] > 0 || f["undelivered %"] > 0 || f["longest ms"] == 0 {
				t.Errorf("got %v, want calls that take time and succeed", f)
			}
		})
	}
}

// run runs a workload in virtual time.
func run(t *testing.T, spec workload, variant int) (result figures) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, spec, variant)
		defer w.close()
		var running sync.WaitGroup
		delay := eventDelay + w.network.between(0, 2*time.Second)
		running.Go(func() { w.network.disturb(noises[w.Noise], warmUpDelay+w.Duration) })
		time.Sleep(warmUpDelay)
		sentBefore := w.bytesSent()
		running.Go(func() {
			time.Sleep(delay)
			events[w.Event](w)
		})
		for i, caller := range w.callers {
			running.Go(func() {
				time.Sleep(w.Interval * time.Duration(i) / time.Duration(w.Callers))
				w.repeatCall(caller)
			})
		}
		running.Wait()
		time.Sleep(drainDelay)
		result = w.measure(sentBefore)
	})
	return result
}

// repeatCall makes the calls of one caller, and waits for them.
func (w *world) repeatCall(caller *member) {
	var pending sync.WaitGroup
	for start := time.Now(); time.Since(start) < w.Duration; {
		next := time.Now().Add(w.Interval)
		c := &call{world: w, caller: caller, began: time.Now()}
		w.record(c)
		pending.Go(c.run)
		if w.Sequential {
			pending.Wait()
		}
		time.Sleep(time.Until(next)) // bubble: called by run
	}
	pending.Wait()
}

// run makes the call, and records its outcome.
func (c *call) run() {
	timeout := c.Deadline
	if c.isCanceled(c.number) {
		timeout = longPollTimeout
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), timeout)
	defer cancel()
	c.allowed = timeout
	if c.isCanceled(c.number) {
		c.allowed = cancelDelay
		time.AfterFunc(cancelDelay, cancel)
	}
	c.err = calls[c.Call](c, ctx)
	c.took = time.Since(c.began)
}
