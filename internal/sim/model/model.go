package model

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// Addr is the number of a node in the world.
type Addr int32

// Nobody is an address that no node has.
const Nobody Addr = -1

// Peer is a node's identifier and address.
type Peer struct {
	ID idspace.ID
	At Addr
}

// Message is a message between model nodes. It must not be changed after it was sent.
type Message interface {
	Kind() string // a fixed name, for the statistics
	Size() int    // in bytes, without the headers of its packet
}

// Timer identifies a timer of a node. OnTimer gets it back unchanged.
type Timer struct {
	What uint8
	N    uint64
}

// World is what a model node can use during a step.
type World interface {
	Now() mono.Time
	Rand() *rand.Rand
	// Send sends m to a node. If there is no open connection to it, one is opened first. That takes
	// two round trips.
	Send(to Addr, m Message)
	// RTT returns the round-trip time of the open connection to a node, or 0 if there is none.
	RTT(to Addr) time.Duration
	// Close closes the connection to a node, if there is one.
	Close(to Addr)
	// SetTimer schedules one call of OnTimer with k after d. It replaces a timer with the same key.
	SetTimer(k Timer, d time.Duration)
	// StopTimer stops the timer with key k, if there is one.
	StopTimer(k Timer)
	// Done completes a request that was started at this node.
	Done(o Outcome)
	// Delivered reports that the payload of a request has reached this node, a server of its object.
	Delivered(call uint64)
}

// Op is the kind of a request.
type Op uint8

// The requests.
const (
	Lookup    Op = iota // find the root of Key
	Publish             // announce that this node has the object Key
	Unpublish           // withdraw that announcement
	Locate              // find the nodes that have the object Key
	Deliver             // send a payload to a node that has the object Key, and return its reply
)

// Want specifies when a Locate completes.
type Want uint8

// The completion modes of a Locate.
const (
	First Want = iota // as soon as one server is found
	All               // with every server that the protocol finds
)

// Request is a request to one node. Call is unique in the world.
type Request struct {
	Call uint64
	Op   Op
	Key  idspace.ID
	Want Want
}

// NeedsOneServer reports whether any one server of the object satisfies r.
func (r Request) NeedsOneServer() bool { return r.Op == Deliver || (r.Op == Locate && r.Want == First) }

// Outcome is the result of a request. Every request has exactly one, unless the node dies.
type Outcome struct {
	Call    uint64
	OK      bool
	Absent  bool   // locate, deliver: the protocol concluded that there is no such object
	Root    Addr   // lookup
	Hops    int    // lookup, locate: hops from the requester to the responder
	Servers []Addr // locate, deliver: in the order in which they were found or tried
}

// Node is one node of a model.
type Node interface {
	// Join makes the node a member through one of the seeds. Without seeds it starts an overlay.
	Join(w World, seeds []Peer)
	// Leave announces a graceful departure. The node is not called afterwards.
	Leave(w World)
	// Begin starts a request.
	Begin(w World, r Request)
	Step(w World, from Addr, m Message)
	OnTimer(w World, k Timer)
	// Closed notifies the node that peer has closed their connection.
	Closed(w World, peer Addr)
	// Member reports whether the node has joined.
	Member() bool
	// Links lists the peers to which the node keeps connections. Linked reports whether peer is one of
	// them.
	Links() []Addr
	Linked(peer Addr) bool
}

// Protocol describes one model.
type Protocol struct {
	Name string
	// Fixed is the number of infrastructure nodes, numbered from 0, that never leave or crash.
	Fixed int
	// New returns a node that has not joined.
	New func(self Peer) Node
	// Settle fills the nodes' tables with their converged state and starts their maintenance. The
	// nodes were made by New and have not joined. Afterwards the world opens the connections in their
	// Links.
	Settle func(s Settled)
	// Root returns the correct result of a Lookup, computed from all live nodes. It is nil if the
	// protocol has no roots.
	Root func(live []Peer, key idspace.ID) Addr
}

// Settled gives Protocol.Settle global access to the overlay.
type Settled struct {
	Peers []Peer // the nodes that are up
	Node  func(Addr) Node
	World func(Addr) World
	RTT   func(a, b Addr) time.Duration // round trip between two nodes
}

// ByID returns the Peers, sorted by their identifiers.
func (s Settled) ByID() []Peer {
	return slices.SortedFunc(slices.Values(s.Peers), func(a, b Peer) int { return idspace.Compare(a.ID, b.ID) })
}

// Jitter draws a duration from 0.5 to 1.5 times mean.
func Jitter(w World, mean time.Duration) time.Duration {
	return mean/2 + time.Duration(w.Rand().Int64N(int64(mean)+1))
}
