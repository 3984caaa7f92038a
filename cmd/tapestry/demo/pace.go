package demo

import (
	"sync"
	"time"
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

// each calls do concurrently for every element of list.
func each[T any](list []T, do func(T)) { eachAtInterval(list, 0, do) }

// paced is like each, but spreads out the calls.
func paced[T any](list []T, do func(T)) {
	eachAtInterval(list, min(paceInterval, maxPaceTime/time.Duration(max(1, len(list)))), do)
}

func eachAtInterval[T any](list []T, interval time.Duration, do func(T)) {
	var all sync.WaitGroup
	slots := make(chan struct{}, parallelism)
	start := time.Now()
	for i, item := range list {
		time.Sleep(time.Until(start.Add(time.Duration(i) * interval)))
		slots <- struct{}{}
		all.Go(func() {
			defer func() { <-slots }()
			do(item)
		})
	}
	all.Wait()
}
