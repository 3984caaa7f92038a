//go:build long

package regressions

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

const ms = time.Millisecond

// A workload is a call that some nodes repeat, an event meanwhile, and the noise of the network.
type workload struct {
	Seed    int64
	Call    string // a key of calls
	Event   string // a key of events
	Noise   string // a key of noises
	Service string // how the handlers' work varies; see server.begin

	Callers, Servers, Bystanders int // numbers of nodes
	Objects                      int
	Bytes                        int // of a payload
	Slots                        int // a server declines calls beyond this many at a time; 0 means no limit

	Work     time.Duration // of a handler
	Deadline time.Duration
	Interval time.Duration // between the calls of one caller
	Duration time.Duration // for which each caller makes calls

	Private    bool // the overlay has a secret
	Sequential bool // a caller waits for each call before it begins the next
	Cancels    bool // some calls are long polls, which their callers cancel
}

// The groups of calls. Those that are listed repeatedly are drawn more often.
var (
	requests   = []string{"RouteToObject", "RouteToObject", "RouteToObject", "RouteToObject", "RouteToNode", "OpenStream", "HTTP", "HTTP"}
	broadcasts = []string{"RouteToAll", "RouteToAll", "RouteToAll", "Multicast"}
	plugin     = []string{"FindProviders", "Provide", "PutValue"}
	others     = []string{"LocateObject", "LocateObject", "PublishObject", "ConcurrentPublish", "WatchObject", "Counter"}
)

func oneOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

// draw returns the workload of a seed.
func draw(seed int64) workload {
	r := rand.New(rand.NewPCG(uint64(seed), 11))
	w := workload{
		Seed:       seed,
		Call:       oneOf(r, slices.Concat(requests, broadcasts, plugin, others)...),
		Event:      oneOf(r, "none", "none", "crash", "restart", "outage", "shutdown", "new-server", "slow-server", "bystander-crash", "slow-disks"),
		Noise:      oneOf(r, "none", "none", "none", "spikes", "jitter", "reroutes"),
		Service:    oneOf(r, "constant", "constant", "long-tail", "cache"),
		Callers:    oneOf(r, 1, 1, 1, 1, 8),
		Servers:    oneOf(r, 2, 3, 8),
		Bystanders: oneOf(r, 2, 9),
		Objects:    oneOf(r, 1, 1, 20),
		Bytes:      oneOf(r, 16, 16, 8000),
		Work:       oneOf(r, 0, 20*ms, 200*ms, 1500*ms),
		Interval:   oneOf(r, 100*ms, 500*ms, 2000*ms),
		Duration:   usualDuration,
		Private:    oneOf(r, false, true),
		Sequential: oneOf(r, false, true),
	}
	w.Deadline = oneOf(r, 2*w.Work+300*ms, 10*time.Second)
	if w.Call == "RouteToAll" && r.IntN(4) == 0 { // The sender does not wait for the handlers.
		w.Deadline = 300 * ms
	}
	if w.Call == "WatchObject" { // It waits for two notifications, each of which may take a second.
		w.Deadline = 10 * time.Second
	}
	if w.Callers > 1 { // This bounds the CPU time.
		w.Interval = max(w.Interval, 500*ms)
	}
	if slices.Contains(requests, w.Call) {
		w.Cancels = oneOf(r, false, false, true)
		w.Slots = oneOf(r, 0, 0, 0, 8)
	}
	if w.Cancels {
		w.Slots = 8
	}
	if w.Call == "RouteToAll" && r.IntN(3) == 0 {
		w.drawFeed(r)
	}
	if w.Call == "RouteToObject" && r.IntN(12) == 0 {
		w.drawSlowServer(r)
	}
	return w
}

// drawFeed changes w to one sender's steady messages to one topic, whose subscribers change or fall
// behind.
func (w *workload) drawFeed(r *rand.Rand) {
	w.Event = oneOf(r, "late-subscriber", "replacement", "backlog")
	w.Callers = 1
	w.Objects = 1
	w.Sequential = true
	w.Deadline = 20 * time.Second
	w.Work = min(w.Work, 20*ms)
	switch w.Event {
	case "replacement":
		w.Interval = oneOf(r, 50*ms, 110*ms, 210*ms)
		w.Duration = 2 * time.Minute
	case "backlog": // The sender is as fast as its calls return.
		w.Interval = 10 * ms
		w.Work = 20 * ms
		w.Servers = 2
		w.Duration = 2 * time.Minute
	}
}

// drawSlowServer changes w to a long run of quick calls, whose nearest server stays slow.
func (w *workload) drawSlowServer(r *rand.Rand) {
	w.Event = "server-stays-slow"
	w.Callers = 1
	w.Bytes = 16
	w.Work = oneOf(r, 0, 20*ms)
	w.Deadline = 10 * time.Second
	w.Interval = 100 * ms
	w.Duration = 15 * time.Minute
	w.Cancels = false
}

// String lists the fields, as in "{Seed:1 Call:RouteToAll Event:crash …}".
func (w workload) String() string {
	type fields workload
	return fmt.Sprintf("%+v", fields(w))
}

// isCanceled reports whether the call with the given number is a long poll that gets canceled.
func (w workload) isCanceled(call int) bool { return w.Cancels && call%5 == 4 }

// prefersNearest reports whether only distance should determine the server that a call returns.
func (w workload) prefersNearest() bool {
	if !slices.Contains([]string{"none", "bystander-crash", "slow-disks"}, w.Event) {
		return false
	}
	if w.Call == "RouteToObject" || w.Call == "OpenStream" {
		return w.Service == "constant" && w.Work <= 20*ms && !w.Cancels
	}
	return w.Call == "LocateObject"
}
