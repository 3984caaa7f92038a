// Package env defines the interface between the protocol's state machines and their environment.
//
// Each state machine is single-threaded. Its inputs are messages from peers, its own timers, and
// Local messages from the application, the host or another state machine of the same node
// (local*.go). All its effects go through the Env passed to it: it reads the time, sends messages,
// sets timers, posts Local messages, passes a Delivery to the application (delivery.go) and emits
// an Event to observers (event.go). Tests and the simulator can therefore run state machines
// without a network.
//
// World, which is Env without Post, has two implementations: internal/p2p for real hosts, and
// the simulator. An Env is not safe for concurrent use, and is valid only during the step (the
// handling of one input) for which it was passed.
package env

import (
	"math/rand/v2"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// World is the part of Env that p2p or the simulator implements. Package node adds the Post
// method to make a full Env.
type World interface {
	// Now returns the current time. It does not advance during a step (the handling of one input).
	Now() mono.Time
	// Rand returns this node's seeded random number generator.
	Rand() *rand.Rand

	// Send sends m to a node over an open link. If there is no link, m is dropped and the drop is
	// counted. The caller must not modify m afterwards. All messages that one step sends to one peer
	// are written together.
	Send(to idspace.ID, m wire.Message)
	// SendDial is like Send, but opens a link if there is none. It is used only for joins, for probes
	// of servers and of candidates for the routing tables, and for requests with an explicit first
	// hop. If the dial fails, the host posts Unreachable.
	SendDial(to idspace.ID, m wire.Message, p Priority)
	// Conn returns the state of the connection to a node.
	Conn(to idspace.ID) Conn
	// Congested reports whether this node's dials or packets queue up behind a slow link. A timeout
	// then says little about the peer, and work that can wait should.
	Congested() bool

	// Deliver passes the result of a request, or an incoming message, to the application.
	Deliver(d Delivery)
	// Emit reports an event to the host and its observers. Observers may miss events.
	Emit(ev Event)
	// Sign signs a record with this node's private key.
	Sign(kind wire.RecordKind, payload []byte) *wire.SignedRecord

	// SetTimer schedules one call of OnTimer with key k after d. It replaces any pending timer with
	// the same key.
	SetTimer(k TimerKey, d time.Duration)
	// StopTimer cancels the timer with key k, if there is one.
	StopTimer(k TimerKey)
}

// Env is the environment of a state machine during one step.
type Env interface {
	World
	// Post queues m for the state machines of this node, which handle it before the step ends.
	Post(m Local)
}

// A Box encrypts and authenticates what two nodes send to each other.
type Box interface {
	Seal(content []byte) []byte
	Open(sealed []byte) (content []byte, ok bool)
	// Owner returns the ID that derives from the other node's key.
	Owner() idspace.ID
}

// A Trace records one input or effect v of a node, for debugging. peer is zero if there is none.
// It must neither modify nor retain v.
type Trace func(verb string, peer idspace.ID, v any)

// Machine identifies the state machine to which a timer or a response is addressed.
type Machine uint8

// The state machines of a node. Witness is the hole checker (package holecheck).
const (
	Application Machine = iota // not a state machine: responses go to the application via Deliver
	Routing
	Heartbeat
	Membership
	Publish
	Locate
	Messages
	Multicast
	Witness
	Placement
)

var machineNames = [...]string{
	"application", "routing", "heartbeat", "membership", "publish", "locate", "messages", "multicast", "holecheck", "placement",
}

// String returns the name of the state machine, as used in traces.
func (m Machine) String() string { return machineNames[m] }

// TimerKey identifies a timer. It is passed back unchanged to OnTimer.
type TimerKey struct {
	N       uint64     // the call ID or sequence number that the timer concerns, if any
	Peer    idspace.ID // the neighbor that the timer concerns, if any
	Machine Machine    // the state machine that owns the timer
	What    uint8      // the kind of timer, defined by the owner
}

// Jitter returns a uniformly random duration between 0.5 and 1.5 times mean. As in Bamboo, this
// keeps the periodic tasks of different nodes from staying synchronized.
func Jitter(e Env, mean time.Duration) time.Duration {
	return mean/2 + time.Duration(e.Rand().Int64N(int64(mean)+1))
}
