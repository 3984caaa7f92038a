package main

import (
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

// A span is an interval of time. An open one has no end yet.
type span struct{ from, to time.Time }

func (s span) overlaps(o span) bool {
	return (s.to.IsZero() || !s.to.Before(o.from)) && (o.to.IsZero() || !o.to.Before(s.from))
}

// A call is a completed request.
type call struct {
	node int
	request
	span
	result response
}

func (c call) ok() bool { return c.result.Class == success }

func (c call) String() string {
	return fmt.Sprintf("node %d: %s %s %s took %v: %s", c.node, c.Op, c.Key, c.Arg, c.to.Sub(c.from).Round(time.Millisecond), c.result.Err)
}

// An event is something that a worker has reported by itself.
type event struct {
	node int
	response
}

// A history records everything that happens in a run. It is safe for concurrent use.
type history struct {
	began time.Time
	file  *os.File

	mu         sync.Mutex
	seq        int
	calls      []call
	events     []event
	counts     map[string]int
	violations map[string]int
}

func newHistory(dir string) (*history, error) {
	file, err := os.Create(filepath.Join(dir, "history"))
	return &history{began: time.Now(), file: file, counts: map[string]int{}, violations: map[string]int{}}, err
}

func (h *history) nextSeq() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.seq++
	return h.seq
}

func (h *history) write(to io.Writer, format string, args ...any) {
	fmt.Fprintf(to, "%7.2f %s\n", time.Since(h.began).Seconds(), fmt.Sprintf(format, args...))
}

// logf writes a line to the history and to standard output.
func (h *history) logf(format string, args ...any) {
	h.write(io.MultiWriter(h.file, os.Stdout), format, args...)
}

func (h *history) addCall(c call) {
	h.write(h.file, "%v %v", c, c.result.Nodes)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.calls = append(h.calls, c)
	h.counts[c.Op+" "+string(c.result.Class)]++
}

func (h *history) addEvent(e event) {
	h.write(h.file, "node %d: event %s %s %d", e.node, e.Event, e.Value, e.Number)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.events = append(h.events, e)
}

// callsOf returns the calls with any of the given operations, in the order of their ends.
func (h *history) callsOf(ops ...string) []call {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(h.calls), func(c call) bool { return !slices.Contains(ops, c.Op) })
}

func (h *history) eventsOf(kind string) []event {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(h.events), func(e event) bool { return e.Event != kind })
}

func (h *history) count(what string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.counts[what]++
}

// maxShown is the number of violations of one kind that are described.
const maxShown = 5

func (h *history) violation(kind, format string, args ...any) {
	h.mu.Lock()
	h.violations[kind]++
	show := h.violations[kind] <= maxShown
	h.mu.Unlock()
	if show {
		h.logf("VIOLATION (%s): %s", kind, fmt.Sprintf(format, args...))
	}
}

// summarize prints the counts, and returns the number of violations.
func (h *history) summarize() (violations int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, what := range slices.Sorted(maps.Keys(h.counts)) {
		fmt.Printf("%7d %s\n", h.counts[what], what)
	}
	for _, kind := range slices.Sorted(maps.Keys(h.violations)) {
		fmt.Printf("%7d VIOLATIONS: %s\n", h.violations[kind], kind)
		violations += h.violations[kind]
	}
	return violations
}
