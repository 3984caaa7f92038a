package env

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Event is a notification from a state machine to the host and its observers.
type Event interface{ event() }

// Event types.
type (
	// LinkUsed reports how each side uses the link to Peer, for example for its leaf set. Mine is this
	// node's use, and Theirs is Peer's. The host may close a link that neither side uses.
	LinkUsed struct {
		Peer         idspace.ID
		Mine, Theirs wire.Use
		Protect      bool
	}
	// NeighborChanged reports the new state of a neighbor.
	NeighborChanged struct {
		Peer  idspace.ID
		State NeighborState
	}
	// Ready reports that this node has become a member.
	Ready struct{}
	// Forwarded reports that a request or reply was sent to its next hop.
	Forwarded struct {
		Call   Call
		Kind   wire.BodyKind
		Key    idspace.ID
		To     idspace.ID
		Rule   wire.Rule
		Reply  bool
		Resent bool // this is a retransmission after an earlier next hop failed
	}
	// Arrived reports that a request ended at this node. Rule tells why: this node is the root of Key,
	// or holds a pointer for it.
	Arrived struct {
		Call Call
		Kind wire.BodyKind
		Key  idspace.ID
		Hops int
		Rule wire.Rule
	}
	// Dropped reports that a message or request was discarded. Why is one of a small, fixed set of
	// strings.
	Dropped struct {
		Why  string
		Peer idspace.ID // the source or the intended next hop; zero if there is none
	}
	// Stored and Removed report that a pointer was added to or removed from this node's store.
	Stored struct {
		GUID, Server idspace.ID
	}
	Removed struct {
		GUID, Server idspace.ID
		Why          string
	}
	// RunsChanged reports that a run has changed: this node's own, or one that it holds. There
	// are no Stored and Removed events for the objects of runs, nor for a server's new weight, which
	// it reports too.
	RunsChanged struct{}
	// RepublishLag reports that the periodic republishing of this node's objects is behind schedule.
	// Late is the delay of the most overdue object. That object's pointers expire if Late reaches the
	// safety margin Spare.
	RepublishLag struct {
		Late, Spare time.Duration
		Served      int // number of objects that this node publishes
	}
	// Routers reports that this node, a client, has a new set of routers. The host adds their IDs to
	// the node record.
	Routers struct{ IDs []idspace.ID }
	// AttributesChanged reports that a neighbor's attributes have changed. Pairs holds alternating
	// names and values.
	AttributesChanged struct {
		Peer  idspace.ID
		Pairs []string
	}
	// ReplicaAvoided reports that this node sends a server no new calls of an application for now.
	ReplicaAvoided struct {
		App    string
		Server idspace.ID
		Why    string
	}

	// Measured reports an RTT sample for a neighbor.
	Measured struct {
		Peer idspace.ID
		RTT  time.Duration
	}
)

// NeighborState is this node's view of the state of a neighbor.
type NeighborState uint8

// Neighbor states.
const (
	NeighborJoined NeighborState = iota
	NeighborAlive
	NeighborSuspected
	NeighborDead
	NeighborLeft
	NeighborUnlinked
	NeighborRenewed // the neighbor has a newer record
	NeighborCutOff  // other nodes can reach the neighbor, but this node cannot
)

var stateNames = [...]string{"joined", "alive", "suspected", "dead", "left", "unlinked", "renewed", "cut off"}

// String returns the name of the state, as used in traces.
func (s NeighborState) String() string { return stateNames[s] }

func (*LinkUsed) event()          {}
func (*NeighborChanged) event()   {}
func (*Ready) event()             {}
func (*Forwarded) event()         {}
func (*Arrived) event()           {}
func (*Dropped) event()           {}
func (*Stored) event()            {}
func (*Removed) event()           {}
func (*RunsChanged) event()       {}
func (*RepublishLag) event()      {}
func (*Routers) event()           {}
func (*ReplicaAvoided) event()    {}
func (*Measured) event()          {}
func (*AttributesChanged) event() {}
