//go:build long

package soak

import (
	"bytes"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"testing"
	"testing/synctest"
)

const (
	days = 9
	// warmDays is when the steady state begins. Values live for two days. The visitors fill a node's
	// directory of peers on the third, and its history of dials at the end of the fifth.
	warmDays = 6
	// maxDailyGrowth is the bound for each resident in the steady state: 100 bytes per visitor.
	maxDailyGrowth = 100 * 24 * visitorsPerHour
	// dailyRemains is what the visitors themselves leave in the process: an entry of at least 64
	// bytes each in the generations of package records, and in the addresses of package memnet.
	dailyRemains = 2 * 64 * 24 * visitorsPerHour
	// dailyEntries is what the hourly load adds to tables that take months to reach their limits:
	// two streams of topics, and a watch's expectation, a decoded record and a shared key.
	dailyEntries = 24 * (4 << 10)
)

// To find a leak, run with -artifacts -memprofilerate 4096 and compare the profiles of two days.
func TestWeek(t *testing.T) {
	profiles := t.ArtifactDir()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		var heap, running [days + 1]int
		for day := 1; day <= days; day++ {
			running[day] = math.MaxInt
			for hour := range 24 {
				f.hour()
				if hour >= 12 { // Several samples, because a dial may be in flight.
					running[day] = min(running[day], goroutines())
				}
				heap[day] += liveHeap() / 24
			}
			t.Logf("day %d: mean live heap %d KiB, %d goroutines", day, heap[day]>>10, running[day])
			writeHeapProfile(t, filepath.Join(profiles, fmt.Sprint("day", day)))
		}
		daily := (heap[days] - heap[warmDays]) / (days - warmDays)
		if growth := (daily - dailyRemains - dailyEntries) / residents; growth > maxDailyGrowth {
			t.Errorf("a node grows by %d bytes a day, want at most %d", growth, maxDailyGrowth)
		}
		if running[days] > running[1] {
			t.Errorf("goroutines grew from %d to %d", running[1], running[days])
		}
	})
}

func liveHeap() int {
	runtime.GC()
	runtime.GC() // A sync.Pool keeps its contents for one cycle.
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

func writeHeapProfile(t *testing.T, name string) {
	var profile bytes.Buffer
	if err := pprof.WriteHeapProfile(&profile); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, profile.Bytes(), 0o644); err != nil {
		t.Fatal(err)
	}
}
