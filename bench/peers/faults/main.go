// Command faults counts the calls that fail while the nearest replica hangs, is overloaded or
// fails, beside gRPC and a NATS queue group. It takes under three minutes:
//
//	go run -tags xds ./faults
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"text/tabwriter"
	"time"
)

const (
	near, far   = 20 * time.Millisecond, 80 * time.Millisecond
	serviceTime = 50 * time.Millisecond
	timeout     = 2 * time.Second

	// Calls go on before, during and after the fault.
	before, during, after = 10 * time.Second, time.Minute, 90 * time.Second
)

// A fault replaces the work of the first replica.
type fault func(context.Context, *replica) error

func works(context.Context, *replica) error { time.Sleep(serviceTime); return nil }
func hangs(context.Context, *replica) error { time.Sleep(2 * timeout); return errFailed }
func fails(context.Context, *replica) error { return errFailed }
func sheds(context.Context, *replica) error { return errShed }

// queues serves one call at a time, and skips those that have expired.
func queues(ctx context.Context, r *replica) error {
	select {
	case r.worker <- struct{}{}:
		defer func() { <-r.worker }()
		return works(ctx, r)
	case <-ctx.Done():
		return ctx.Err()
	}
}

var errFailed, errShed = errors.New("failed"), errors.New("ask another")

type situation struct {
	name  string
	rate  int // calls per second
	fault fault
	rtts  []time.Duration
}

var situations = []situation{
	{"all is well", 40, works, []time.Duration{near, far}},
	{"all is well, 110 and 141 ms", 40, works, []time.Duration{110 * time.Millisecond, 141 * time.Millisecond}},
	{"hangs, 1/s", 1, hangs, []time.Duration{near, far}},
	{"hangs, 40/s", 40, hangs, []time.Duration{near, far}},
	{"twice its capacity", 40, queues, []time.Duration{near, far}},
	{"one of three fails", 40, fails, []time.Duration{near, near, near}},
	{"one of three declines", 40, sheds, []time.Duration{near, near, near}},
}

type replica struct {
	rtt    time.Duration
	fault  atomic.Pointer[fault]
	worker chan struct{}
	served atomic.Int64 // calls without the fault
}

func (r *replica) handle(ctx context.Context) error {
	if f := r.fault.Load(); f != nil {
		return (*f)(ctx, r)
	}
	r.served.Add(1)
	return works(ctx, r)
}

// handleRemotely adds the delay of the network, for the systems that run on loopback.
func (r *replica) handleRemotely(ctx context.Context) error {
	time.Sleep(r.rtt / 2)
	defer time.Sleep(r.rtt / 2)
	return r.handle(ctx)
}

type caller func(context.Context) error

// load starts calls at a rate until the time d has passed or stop returns true. It returns the
// number of failures, and the latencies of the others.
func load(call caller, rate int, d time.Duration, stop func() bool) (failed int, latencies []time.Duration) {
	var mu sync.Mutex
	var calls sync.WaitGroup
	tick := time.Tick(time.Second / time.Duration(rate))
	for i := 0; i < rate*int(d.Seconds()) && !stop(); i++ {
		calls.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), timeout)
			defer cancel()
			began := time.Now()
			err := call(ctx)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				failed++
			} else {
				latencies = append(latencies, time.Since(began))
			}
		})
		<-tick
	}
	calls.Wait()
	return failed, latencies
}

// measure returns the columns of one row.
func (s situation) measure(call caller, first *replica) string {
	never := func() bool { return false }
	load(call, s.rate, before, never)
	first.fault.Store(&s.fault)
	failed, latencies := load(call, s.rate, during, never)
	first.fault.Store(nil)
	healed, served := time.Now(), first.served.Load()
	load(call, s.rate, after, func() bool { return first.served.Load() > served })
	var sum time.Duration
	for _, l := range latencies {
		sum += l
	}
	mean := sum / time.Duration(max(len(latencies), 1))
	return fmt.Sprintf("%d of %d\t%d\t%.0f", failed, failed+len(latencies), mean.Milliseconds(), time.Since(healed).Seconds())
}

func main() {
	var rows []func() string
	for _, s := range situations {
		for _, system := range systems {
			var all []*replica
			for _, rtt := range s.rtts {
				all = append(all, &replica{rtt: rtt, worker: make(chan struct{}, 1)})
			}
			call := system.start(all)
			rows = append(rows, sync.OnceValue(func() string { return s.name + "\t" + system.name + "\t" + s.measure(call, all[0]) }))
		}
	}
	for _, row := range rows {
		go row()
	}
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "the nearest replica\tsystem\tfailed\tmean ms\ts until it is used again")
	for _, row := range rows {
		fmt.Fprintln(w, row())
	}
	check(w.Flush())
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}
