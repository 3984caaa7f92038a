package demo

import (
	"time"

	"golang.org/x/sync/errgroup"
)

// All hosts share the CPUs of one computer. If they all start an operation at once, packets wait
// for a CPU, the nodes take that for distance, and they choose the wrong servers. So operations
// start paceInterval apart, or closer if the last one would otherwise start after maxPaceTime.
const (
	paceInterval = 60 * time.Millisecond
	maxPaceTime  = 1200 * time.Millisecond
)

// parallelism limits concurrent operations. They mostly wait for the network.
const parallelism = 100

// usualConnectTime is how long cluster.connect takes at most on two idle cores. If it takes longer,
// the computer is slow or busy, and the intervals grow in proportion.
const usualConnectTime = 1500 * time.Millisecond

// interval returns the time between the starts of count operations.
func (s *cluster) interval(count int) time.Duration {
	return time.Duration(s.slowdown * float64(min(paceInterval, maxPaceTime/time.Duration(max(1, count)))))
}

// paced calls do concurrently for every element of list, starting the calls an interval apart.
func paced[T any](list []T, interval time.Duration, do func(T)) {
	var all errgroup.Group
	all.SetLimit(parallelism)
	start := time.Now()
	for i, item := range list {
		time.Sleep(time.Until(start.Add(time.Duration(i) * interval)))
		all.Go(func() error {
			do(item)
			return nil
		})
	}
	_ = all.Wait() // No task returns an error.
}
