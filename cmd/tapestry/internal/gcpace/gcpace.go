// Package gcpace adapts GOGC to the size of the heap. Nearly all of a daemon's heap is long-lived,
// so GOGC=50 saves a quarter of the memory. While the heap is small, however, that would collect
// many times per second to save a few megabytes. The memory limit applies regardless of GOGC.
package gcpace

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

const (
	minPercent = 50
	minGarbage = 32 << 20 // bytes per cycle
	// minHeap is the heap goal that the runtime never goes below with GOGC=100. It scales with GOGC.
	minHeap = 4 << 20
)

// percent returns the GOGC for a collector that scans the given number of bytes.
func percent(live uint64) int { return max(minPercent, int(100*minGarbage/max(live, minHeap))) }

// Start sets GOGC now and after each collection, for the life of the process.
func Start() { adapt(0) }

func adapt(current int) {
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/stack:bytes"}, {Name: "/gc/scan/globals:bytes"}}
	metrics.Read(samples)
	var live uint64
	for _, s := range samples {
		live += s.Value.Uint64()
	}
	next := percent(live)
	if next != current { // SetGCPercent stops the world.
		debug.SetGCPercent(next)
	}
	// An object with a pointer is never combined with others, so the next collection frees it.
	runtime.AddCleanup(new(*byte), adapt, next)
}
