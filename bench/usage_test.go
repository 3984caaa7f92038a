package bench

import (
	"fmt"
	"runtime"
	"syscall"
	"time"
)

// usage is what all hosts have used up.
type usage struct {
	bytes, packets float64
	frames         float64 // of tapestry alone
	cpu            float64 // seconds, real ones
	seconds        float64 // of the simulated time
}

func (w *world) usage() usage {
	bytes, packets := w.net.Traffic()
	frames := uint64(0)
	for _, n := range w.nodes {
		frames += n.Status().FramesOut
	}
	var r syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &r); err != nil {
		w.t.Fatal(err)
	}
	return usage{float64(bytes), float64(packets), float64(frames), float64(r.Utime.Nano()) / 1e9, float64(time.Now().UnixNano()) / 1e9}
}

// since returns what was used up after u, times f.
func (w *world) since(u usage, f float64) usage {
	now := w.usage()
	return usage{
		f * (now.bytes - u.bytes), f * (now.packets - u.packets), f * (now.frames - u.frames), f * (now.cpu - u.cpu), f * (now.seconds - u.seconds),
	}
}

// rest has nobody ask for anything for a while, and notes how much that takes once all have
// settled.
func (w *world) rest(row string) {
	const rests = 10 * time.Minute
	time.Sleep(rests) // bubble: that of the test
	before := w.usage()
	time.Sleep(rests) // bubble: that of the test
	w.idle = w.since(before, 1/rests.Seconds())
	w.cells[row] = fmt.Sprintf("%.0f", w.idle.bytes/float64(len(w.hosts)))
}

// costRows are the rows for what an operation costs. An empty one is left out.
type costRows struct{ traffic, frames, cpu string }

// cost notes what each of count operations took since then, without what idle hosts take.
func (w *world) cost(rows costRows, before usage, count int) {
	u := w.since(before, 1)
	each := func(sum, idle float64) float64 { return (sum - idle*u.seconds) / float64(count) }
	if rows.frames != "" && w.nodes != nil {
		w.cells[rows.frames] = fmt.Sprintf("%.1f", each(u.frames, w.idle.frames))
	}
	if rows.traffic != "" {
		w.cells[rows.traffic] = fmt.Sprintf("%.1f / %.0f", each(u.bytes, w.idle.bytes)/1000, each(u.packets, w.idle.packets))
	}
	if rows.cpu != "" {
		w.cells[rows.cpu] = fmt.Sprintf("%.1f", 1000*each(u.cpu, w.idle.cpu))
	}
}

// weigh notes how much memory each host takes.
func (w *world) weigh(row string) {
	w.cells[row] = fmt.Sprintf("%.1f", (memory()-w.memory)/float64(len(w.hosts)))
}

// memory is the size of the heap and the stacks in MiB.
func memory() float64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc+m.StackInuse) / (1 << 20)
}
