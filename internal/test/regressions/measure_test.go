//go:build long

package regressions

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry"
)

// deadlineSlack is how long a call may run after its context has ended.
const deadlineSlack = 10 * ms

// measure returns what a program would have noticed. All calls and the event must have ended.
func (w *world) measure(sentBefore map[*tapestry.Node]uint64) figures {
	f := figures{}
	w.measureCalls(f)
	w.measureServers(f)
	var sent uint64
	for node, total := range w.bytesSent() {
		if total > sentBefore[node] { // A stopped node reports nothing.
			sent += total - sentBefore[node]
		}
	}
	f["kB per call"] = float64(sent) / 1000 / float64(len(w.history))
	return f
}

// bytesSent returns the counters of the nodes that take part in the calls.
func (w *world) bytesSent() map[*tapestry.Node]uint64 {
	sent := map[*tapestry.Node]uint64{}
	for _, m := range w.listMembers() {
		node := m.node
		if m.router != nil {
			node = m.router.Node()
		}
		sent[node] = node.Status().BytesOut
	}
	return sent
}

func (w *world) measureCalls(f figures) {
	var awaited []*call
	var took []time.Duration
	for _, c := range w.history {
		if !w.isCanceled(c.number) {
			awaited = append(awaited, c)
			took = append(took, c.took)
		}
	}
	f[failed] = percent(awaited, func(c *call) bool { return c.err != nil })
	f["past the deadline %"] = percent(w.history, func(c *call) bool { return c.took > c.allowed+deadlineSlack })
	if w.Event != "backlog" { // There the calls have to slow down, or the backlog grows.
		// Trials may set the tail for a while, but not in the last third of the calls.
		f["final p99 ms"] = quantile(took[len(took)*2/3:], 0.99)
		f["p50 ms"] = quantile(took, 0.5)
		f["p95 ms"] = quantile(took, 0.95)
	}
	f["longest ms"] = quantile(took, 1)
	if w.Event == "replacement" { // The longest call of all is the one that notices the crash.
		f["final longest ms"] = quantile(took[len(took)*2/3:], 1)
	}
	if w.prefersNearest() {
		f["far server %"] = percent(awaited, func(c *call) bool { return c.added > 5*ms })
		for _, c := range awaited {
			f[added] += float64(c.added) / float64(ms) / float64(len(awaited))
		}
	}
	if w.Call == "ConcurrentPublish" {
		f["superseded and failed %"] = percent(awaited, func(c *call) bool { return c.earlierErr != nil })
	}
}

func (w *world) measureServers(f figures) {
	var servers []*server
	for _, m := range w.members {
		if m.server != nil && !slices.Contains(servers, m.server) {
			servers = append(servers, m.server)
		}
	}
	var duplicates, unreported int
	var undelivered float64
	var polled, delays []time.Duration
	for i, s := range servers {
		s.mu.Lock()
		duplicates += s.duplicates
		polled = append(polled, s.polled...)
		unreported += max(w.gaps(s)-s.missed, 0)
		hasLeft := s == w.victim.server && slices.Contains([]string{"crash", "shutdown", "late-subscriber", "replacement"}, w.Event)
		if i < w.Servers && !hasLeft {
			undelivered += 100 * float64(len(w.history)-len(s.handled)) / float64(len(w.history))
		}
		if s == w.healthy.server {
			for number, at := range s.handled {
				delays = append(delays, at.Sub(w.history[number].began))
			}
		}
		s.mu.Unlock()
	}
	f["duplicates"] = float64(duplicates)
	if w.Cancels {
		f["canceled handler p50 ms"] = quantile(polled, 0.5)
	}
	if w.Call == "RouteToAll" {
		f["undelivered %"] = undelivered // the sum over the subscribers
		f["unreported gaps"] = float64(unreported)
	}
	if w.Event == "backlog" {
		f["backlog growth %"] = 100 * float64(w.backlogGrowth) / float64(len(w.history))
	}
	if slices.Contains(broadcasts, w.Call) {
		f["delay at a healthy server ms"] = quantile(delays, 1)
	}
}

// gaps returns the number of successful calls that s lacks, although it has handled an earlier and
// a later one of the same caller and object. The caller holds s.mu.
func (w *world) gaps(s *server) (count int) {
	type stream struct {
		caller *member
		object int
	}
	lacking := map[stream]int{} // since the stream's latest handled call
	for _, c := range w.history {
		key := stream{c.caller, c.served()}
		_, isHandled := s.handled[c.number]
		_, hasBegun := lacking[key]
		if isHandled {
			count += lacking[key]
			lacking[key] = 0
		} else if hasBegun && c.err == nil {
			lacking[key]++
		}
	}
	return count
}

func percent(calls []*call, matches func(*call) bool) float64 {
	count := 0
	for _, c := range calls {
		if matches(c) {
			count++
		}
	}
	return 100 * float64(count) / float64(len(calls))
}

// quantile returns a quantile in milliseconds, or 0 if there are no durations.
func quantile(durations []time.Duration, q float64) float64 {
	if len(durations) == 0 {
		return 0
	}
	durations = slices.Sorted(slices.Values(durations))
	return float64(durations[int(q*float64(len(durations)-1))]) / float64(ms)
}
