package bench

import (
	"fmt"
	"runtime"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/libp2p/go-libp2p/core/control"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
)

// usage is the cumulative resource usage of all hosts.
type usage struct {
	bytes, packets float64
	frames         float64 // counted only for tapestry
	cpu            float64 // user CPU time, in real seconds
	seconds        float64 // virtual time
	dials          float64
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
	return usage{float64(bytes), float64(packets), float64(frames), float64(r.Utime.Nano()) / 1e9, float64(time.Now().UnixNano()) / 1e9, float64(w.dials.Load())}
}

// since returns the usage since the snapshot u, scaled by f.
func (w *world) since(u usage, f float64) usage {
	now := w.usage()
	return usage{
		f * (now.bytes - u.bytes), f * (now.packets - u.packets), f * (now.frames - u.frames), f * (now.cpu - u.cpu), f * (now.seconds - u.seconds),
		f * (now.dials - u.dials),
	}
}

// measureIdle lets the system stabilize without queries, and then records its idle traffic per
// host.
func (w *world) measureIdle(row string) {
	const idlePeriod = 10 * time.Minute
	time.Sleep(idlePeriod) // bubble: the caller's
	before := w.usage()
	time.Sleep(idlePeriod) // bubble: the caller's
	w.idle = w.since(before, 1/idlePeriod.Seconds())
	w.cells[row] = fmt.Sprintf("%.0f", w.idle.bytes/float64(len(w.hosts)))
}

// costRows holds the labels of the rows for the costs of one operation. A cost with an empty label
// is not recorded.
type costRows struct{ traffic, frames, cpu, dials string }

// recordCost records the mean cost of the count operations since the snapshot before, after
// subtracting the idle usage.
func (w *world) recordCost(rows costRows, before usage, count int) {
	u := w.since(before, 1)
	each := func(sum, idle float64) float64 { return (sum - idle*u.seconds) / float64(count) }
	if rows.frames != "" && w.nodes != nil {
		w.cells[rows.frames] = fmt.Sprintf("%.1f", each(u.frames, w.idle.frames))
	}
	if rows.traffic != "" {
		w.cells[rows.traffic] = fmt.Sprintf("%.1f / %.0f", each(u.bytes, w.idle.bytes)/1000, each(u.packets, w.idle.packets))
	}
	if rows.dials != "" {
		w.cells[rows.dials] = fmt.Sprintf("%.2f", each(u.dials, w.idle.dials))
	}
	if rows.cpu != "" {
		w.cells[rows.cpu] = fmt.Sprintf("%.1f", 1000*each(u.cpu, w.idle.cpu))
	}
}

// measureMemory records the mean memory usage per host.
func (w *world) measureMemory(row string) {
	w.cells[row] = fmt.Sprintf("%.1f", (memory()-w.memory)/float64(len(w.hosts)))
}

// memory returns the size of the live heap and the stacks, in MiB.
func memory() float64 {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc+m.StackInuse) / (1 << 20)
}

// A dialCounter is a connection gater that allows everything, and counts the dials to peers that
// are not connected.
type dialCounter struct{ atomic.Int64 }

func (c *dialCounter) InterceptPeerDial(peer.ID) bool {
	c.Add(1)
	return true
}

func (*dialCounter) InterceptAddrDial(peer.ID, multiaddr.Multiaddr) bool { return true }

func (*dialCounter) InterceptAccept(network.ConnMultiaddrs) bool { return true }

func (*dialCounter) InterceptSecured(network.Direction, peer.ID, network.ConnMultiaddrs) bool {
	return true
}

func (*dialCounter) InterceptUpgraded(network.Conn) (bool, control.DisconnectReason) { return true, 0 }

// countContacts records the mean number of providers that the calls of measure try to reach, and
// of dials by all hosts meanwhile.
func (w *world) countContacts(row string, calls int, measure func()) {
	echoes, dials := w.echoes.Load(), w.dials.Load()
	measure()
	each := func(n int64) float64 { return float64(n) / float64(calls) }
	w.cells[row] = fmt.Sprintf("%.1f, %.2f", each(w.echoes.Load()-echoes), each(w.dials.Load()-dials))
}
