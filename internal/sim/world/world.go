// Package world simulates a network of many nodes on virtual time. It implements env.World for each
// of them, transports their messages with delay, loss and queues, and starts and stops them.
//
// The nodes run the same code as on real hosts. Everything happens on one goroutine, in an order
// that depends only on the seed. Records are not signed or checked: each carries 64 zero bytes, and
// the time that signatures take is not counted.
//
// A place is a position in the topology. A host is one run of a node at a place. Hosts are numbered
// from 0 in the order in which they were started.
//
// Invariants: the same Config and the same calls give the same Hash. A host that is down does
// nothing. All messages that one step sends to one peer are in one packet.
//
// Layer 7, in the simulator: it imports node, the packages whose messages and events it handles,
// and topology.
package world

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/sim/calendar"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Delays says how long a message takes between two places.
type Delays interface {
	OneWay(from, to int) time.Duration
}

// Codec says whether messages are encoded and decoded, or passed on as they are.
type Codec uint8

// The codecs.
const (
	Real Codec = iota // internal/wire encodes and decodes every message
	None              // only its size is computed
)

// Transport says what happens to messages that the network loses.
type Transport uint8

// The transports.
const (
	Stream   Transport = iota // they arrive late, and later messages wait for them
	Datagram                  // they never arrive; messages may overtake each other
)

// Config says how the network behaves. The zero Config is a network without loss or limits.
type Config struct {
	Seed      uint64
	Network   string // the name in every record
	Delays    Delays
	Codec     Codec
	Transport Transport

	Loss      float64 // share of packets that are lost
	Jitter    float64 // a packet takes longer by up to this share of its delay
	Reorder   float64 // share of datagrams that take up to twice their delay
	Duplicate float64 // share of datagrams that arrive twice
	// Bandwidth is the capacity of a node's uplink in bit/s. 0: unlimited.
	Bandwidth float64
	// Nontransitive is the share of pairs that cannot reach each other.
	Nontransitive float64
	// Busy is the average time that a node works on one event, while others wait. 0: no time.
	Busy time.Duration

	// Node changes a node's configuration before the node is built. It may be nil.
	Node func(*node.Config)
}

// Hooks are functions that the world calls when something happens. Each may be nil. None may call a
// node.
type Hooks struct {
	Event   func(*Host, env.Event)
	Outcome func(*Host, *env.Outcome)
	// Upcall answers a message that a node delivers to its application.
	Upcall func(*Host, *env.Upcall) *env.HandlerReply
	// Sent is called with every message and its size. headers is the size of the packet's headers for
	// the first message in a packet, and 0 for the others.
	Sent func(from, to *Host, m wire.Message, size, headers int)
	// Dialed is called for every connection that a node opens, with the message that needs it.
	Dialed func(from *Host, to idspace.ID, m wire.Message)
	// Arrived is called with every message before the node gets it.
	Arrived func(from, to *Host, m wire.Message)
	// Stepped is called after every event of a node.
	Stepped func(*Host)
	// Alter returns what a message becomes on its way, or nil to drop it. It must not change the
	// message itself. It is for nodes that lie, and for faults in tests.
	Alter func(from, to *Host, m wire.Message) wire.Message
	// Hear is called with every message before a node gets it. It returns what the node gets instead,
	// nil for nothing, and what the node answers at once. It is for nodes that lie.
	Hear func(from, to *Host, m wire.Message) (rest wire.Message, answers []wire.Message)
	// Lose drops messages and Mute drops timers, to cause faults in tests.
	Lose func(from, to *Host, m wire.Message) bool
	Mute func(*Host, env.TimerKey) bool
}

// overhead is the size of the headers of a packet: IP, UDP and QUIC, or TCP and yamux.
const overhead = 60

// World is a simulated network. It is not safe for concurrent use.
type World struct {
	cfg   Config
	Hooks Hooks

	now   mono.Time
	queue *calendar.Queue
	rng   *rand.Rand
	hosts []*Host
	byID  map[idspace.ID]*Host // the latest run of each node
	// records holds the latest record of each node, by its public key.
	records map[string]*wire.SignedRecord

	timers    []timer
	freeTimer int32
	packets   []packet
	freePkt   []int32
	actions   []func()
	freeAct   []int32

	cut []uint8 // the side of each place during a partition; nil if there is none

	oneWayLost float64 // see LoseOneWay
	events     uint64
	hash       uint64
	totals     Totals
}

// Totals counts what has happened since the world was made.
type Totals struct {
	Packets, Messages, Bytes uint64 // Bytes includes the headers of packets
	Lost, Dials              uint64
	// Overdue counts packets dropped by a full uplink.
	Overdue uint64
}

// The kinds of calendar event.
const (
	evPacket uint8 = iota
	evTimer
	evAction
)

// Start is the virtual time at which every world begins. It is not zero, because nodes may take
// zero for "never".
const Start = mono.Time(time.Hour)

// New returns an empty network.
func New(cfg Config) *World {
	return &World{
		cfg: cfg, now: Start, queue: calendar.New(), freeTimer: -1,
		rng:  rand.New(rand.NewPCG(cfg.Seed, 0x6e6574)),
		byID: make(map[idspace.ID]*Host), records: make(map[string]*wire.SignedRecord), hash: cfg.Seed ^ 0x9e3779b97f4a7c15,
	}
}

// Now returns the virtual time.
func (w *World) Now() mono.Time { return w.now }

// Rand returns the random numbers of the scenario. Each node has its own.
func (w *World) Rand() *rand.Rand { return w.rng }

// Events returns how many events there have been.
func (w *World) Events() uint64 { return w.events }

// Hash returns a hash over all events.
func (w *World) Hash() uint64 { return w.hash }

// Totals returns the counts of the network.
func (w *World) Totals() Totals { return w.totals }

// Pending returns how many events are still to come.
func (w *World) Pending() int { return w.queue.Len() }

// Hosts returns all hosts that have ever been started, by number. The caller must not change the
// slice.
func (w *World) Hosts() []*Host { return w.hosts }

// Host returns the latest run of a node, or nil if there is none.
func (w *World) Host(id idspace.ID) *Host { return w.byID[id] }

// After calls do after d of virtual time. It is for the scenario, not for nodes.
func (w *World) After(d time.Duration, do func()) {
	var i int32
	if n := len(w.freeAct); n > 0 {
		i = w.freeAct[n-1]
		w.freeAct = w.freeAct[:n-1]
	} else {
		w.actions = append(w.actions, nil)
		i = int32(len(w.actions) - 1)
	}
	w.actions[i] = do
	w.queue.Push(calendar.Event{At: w.now.Add(d), Kind: evAction, Arg: i})
}

// Run runs the network for d of virtual time.
func (w *World) Run(d time.Duration) {
	end := w.now.Add(d)
	for {
		at, ok := w.queue.Peek()
		if !ok || end.Before(at) {
			break
		}
		w.step()
	}
	w.now = end
}

// Until runs the network until holds returns true, for at most d. It calls holds at regular
// intervals.
func (w *World) Until(d, every time.Duration, holds func() bool) error {
	for end := w.now.Add(d); !holds(); w.Run(every) {
		if !w.now.Before(end) {
			return fmt.Errorf("not within %v of virtual time", d)
		}
	}
	return nil
}

func (w *World) step() {
	e, _ := w.queue.Pop()
	w.now = max(w.now, e.At)
	switch e.Kind {
	case evPacket:
		w.arrive(e)
	case evTimer:
		w.fire(e)
	case evAction:
		do := w.actions[e.Arg]
		w.actions[e.Arg] = nil
		w.freeAct = append(w.freeAct, e.Arg)
		do()
	}
}

// deferred postpones an event if its node stalls or is still busy, and reports whether it did.
func (w *World) deferred(h *Host, e calendar.Event) bool {
	if !w.now.Before(h.free()) {
		return false
	}
	e.At = h.free()
	w.queue.Push(e)
	return true
}

// note counts an event and adds it to the hash. The hash is FNV with words instead of bytes,
// shifted so that high bits affect low ones.
func (w *World) note(words ...uint64) {
	w.events++
	h := w.hash ^ uint64(w.now)
	for _, x := range words {
		h = (h ^ x) * 0x9e3779b97f4a7c15
		h ^= h >> 29
	}
	w.hash = h
}
