// Package engine has what all simulated networks share: the virtual clock, the event queue, the
// trace hash, and the delays of packets. internal/sim/world runs real nodes on it, and
// internal/sim/model/stage runs models of other protocols.
package engine

import (
	"math"
	"math/rand/v2"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// Start is the virtual time at which every network begins. It is not zero, because nodes may use
// the zero time to mean "never".
const Start = mono.Time(time.Hour)

// action is the kind of the events that After queues. The other kinds belong to the network.
const action = math.MaxUint8

// Engine runs events in virtual time. It is not safe for concurrent use.
type Engine struct {
	now     mono.Time
	queue   *Queue
	actions Slab[func()]
	rng     *rand.Rand

	seed, events, hash uint64
}

// New returns an engine whose random numbers depend on seed and stream.
func New(seed, stream uint64) Engine {
	return Engine{
		now: Start, queue: NewQueue(), rng: rand.New(rand.NewPCG(seed, stream)),
		seed: seed, hash: seed ^ 0x9e3779b97f4a7c15,
	}
}

// Now returns the virtual time.
func (e *Engine) Now() mono.Time { return e.now }

// Elapsed returns the virtual time since Start.
func (e *Engine) Elapsed() time.Duration { return e.now.Sub(Start) }

// Rand returns the scenario's random number generator. Each node has a separate one.
func (e *Engine) Rand() *rand.Rand { return e.rng }

// Events returns the number of events processed so far.
func (e *Engine) Events() uint64 { return e.events }

// Hash returns a hash over all events.
func (e *Engine) Hash() uint64 { return e.hash }

// Push queues an event of the network.
func (e *Engine) Push(event Event) { e.queue.Push(event) }

// After calls do after d of virtual time. It is for the scenario, not for nodes.
func (e *Engine) After(d time.Duration, do func()) {
	e.Push(Event{At: e.now.Add(d), Kind: action, Arg: e.actions.Put(do)})
}

// Step processes the next event, and passes it to dispatch if it is one of the network. If no event
// is due by end, Step advances the clock to end and returns false.
func (e *Engine) Step(end mono.Time, dispatch func(Event)) bool {
	at, ok := e.queue.Peek()
	if !ok || end.Before(at) {
		e.now = end
		return false
	}
	event, _ := e.queue.Pop()
	e.now = max(e.now, event.At)
	if event.Kind == action {
		e.actions.Take(event.Arg)()
	} else {
		dispatch(event)
	}
	return true
}

// Defer requeues an event if its node is not ready yet, and reports whether it did.
func (e *Engine) Defer(event Event, ready mono.Time) bool {
	if !e.now.Before(ready) {
		return false
	}
	event.At = ready
	e.Push(event)
	return true
}

// Note counts an event and mixes it into the trace hash. The hash is like FNV on words instead of
// bytes, with a shift so that high bits affect low ones.
func (e *Engine) Note(words ...uint64) {
	e.events++
	h := e.hash ^ uint64(e.now)
	for _, x := range words {
		h = (h ^ x) * 0x9e3779b97f4a7c15
		h ^= h >> 29
	}
	e.hash = h
}

// Chance returns true with the given probability.
func (e *Engine) Chance(share float64) bool { return share > 0 && e.rng.Float64() < share }

// Uniform maps x to a number in [0, 1) that depends only on x and the seed.
func (e *Engine) Uniform(x uint64) float64 {
	x = (e.seed ^ x) * 0x9e3779b97f4a7c15
	x ^= x >> 32
	x *= 0xff51afd7ed558ccd
	return float64(x>>11) / (1 << 53)
}
