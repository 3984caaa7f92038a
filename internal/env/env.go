// Package env defines what a machine can do and hear.
//
// A machine is a single-threaded state machine. It is called with a message from a peer, with a
// timer that it has set, or with a Local message: from the application, from the host, or from
// another machine of the same node (local.go). It acts only through the Env that it gets: it reads
// the time, sends, sets timers, posts Local messages, gives a Delivery to the application
// (delivery.go) and emits an Event to observers (event.go). So tests and the simulator can run
// machines without a network.
//
// Two packages implement World, which is an Env without Post: internal/host/p2p on real hosts, and
// the simulator. One goroutine at a time uses an Env, and only during the step that it was given
// to.
//
// Layer 1: imports batch, idspace, mono and wire; every machine imports it.
package env

import (
	"math/rand/v2"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// World is what the host or the simulator provides: all of Env but Post, which package node adds.
type World interface {
	// Now returns the time of this step. It does not change during a step.
	Now() mono.Time
	// Rand returns this node's seeded random numbers.
	Rand() *rand.Rand

	// Send sends m over the open link to a node. Without a link m is lost, and counted. The caller
	// must not change m afterwards. All messages of one step to one peer leave together.
	Send(to idspace.ID, m wire.Message)
	// SendDial is like Send, but opens a link first if there is none. Only joining, probes of
	// candidates and of servers, and requests by way of a given node use it. If the node cannot be
	// reached, an Unreachable message follows.
	SendDial(to idspace.ID, m wire.Message)

	// Deliver gives something to the application: an outcome that it waits for, or a message.
	Deliver(d Delivery)
	// Emit tells the host and its observers what has happened. Observers may miss events.
	Emit(ev Event)
	// Sign signs a record with this node's key.
	Sign(kind wire.RecordKind, payload []byte) *wire.SignedRecord

	// SetTimer makes the host call OnTimer with k once, after d. It replaces a timer with the same
	// key.
	SetTimer(k TimerKey, d time.Duration)
	// StopTimer removes the timer with key k, if there is one.
	StopTimer(k TimerKey)
}

// Env is what a machine uses during one step.
type Env interface {
	World
	// Post gives m to the machines of this node, before the step ends.
	Post(m Local)
}

// Machine names the machine that a timer or an answer is for.
type Machine uint8

// The machines.
const (
	Application Machine = iota // no machine: answers go to the application, through Deliver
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

// TimerKey names a timer. OnTimer gets it as it was set.
type TimerKey struct {
	N       uint64     // a call or sequence number, if the timer is about one
	Peer    idspace.ID // a neighbor, if the timer is about one
	Machine Machine    // the machine that has set it
	What    uint8      // which of its timers
}

// Jitter draws a duration from 0.5 to 1.5 times mean. So nodes that began a period together do not
// keep sending together (Bamboo).
func Jitter(e Env, mean time.Duration) time.Duration {
	return mean/2 + time.Duration(e.Rand().Int64N(int64(mean)+1))
}
