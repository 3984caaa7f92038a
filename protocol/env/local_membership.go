package env

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// The local messages that package membership receives. Heartbeat also notes a JoinRequest.

// JoinRequest asks this node to join an overlay via one of Seeds. Without seeds, the node starts a
// new overlay.
type JoinRequest struct {
	Call   Call
	Seeds  []idspace.ID
	Client bool // join as a client instead of as a member
	// More means that the host is still discovering seeds and will report them in a Seeds message. The
	// node does not start a new overlay before that message.
	More bool
	// Eager means that the node does not wait for seeds that have not joined either.
	Eager bool
}

// Seeds reports new results of the host's seed discovery: the configured bootstrap peers, and the
// neighbors saved before a restart.
type Seeds struct {
	IDs  []idspace.ID
	More bool // discovery continues; a later Seeds message will list all seeds found by then
}

// Reachable reports that the host has just reached a lost neighbor or a seed, which may now belong
// to another part of a partitioned overlay.
type Reachable struct{ Peer idspace.ID }

// Stranger reports that the host is connected to a node that may belong to another overlay.
type Stranger struct{ Peer idspace.ID }

// LeaveRequest asks this node to hand over the pointers that it stores and leave the overlay.
type LeaveRequest struct {
	Call Call
	// Return means that the node will rejoin immediately, to switch between client and member mode. In
	// that case the node does not withdraw its objects.
	Return bool
}

// BackpointerAdded is sent by heartbeat to membership when Peer has added this node to its routing
// tables. Membership then considers Peer for this node's own tables, since a link is already open.
type BackpointerAdded struct{ Peer idspace.ID }

// Up is sent by heartbeat to membership when a neighbor is known to be alive.
type Up struct{ Peer idspace.ID }

// Suspect is sent by heartbeat to membership when a neighbor may have failed.
type Suspect struct{ Peer idspace.ID }

// HoleCandidate is sent by holecheck to membership when a queried node has named a candidate for an
// empty slot of the neighbor map. Membership probes the candidate and responds with
// HoleCandidateResult.
type HoleCandidate struct{ Record *wire.SignedRecord }

// Drained is sent by routing to membership once every request that this node forwarded while
// joining has completed or timed out.
type Drained struct{}

// Stalled is sent by heartbeat to membership when this node's process was paused for the duration
// For. The routing tables may then be out of date.
type Stalled struct{ For time.Duration }

// Inserted is the response to the Insert with the same Insertion: the multicast that announces the
// joining node has ended. Reached is the number of nodes reached, and Failed the number of subtrees
// that did not respond.
type Inserted struct {
	Node            idspace.ID
	Insertion       *wire.Insertion
	Reached, Failed int
}

// Inserting is sent by multicast to membership when the announcement of a joining node has reached
// this node. Membership responds with InsertingDone. Spread identifies the multicast in both
// messages.
type Inserting struct {
	Spread    uint64
	Insertion *wire.Insertion
}

// LeaveAcked is sent by heartbeat to membership when Peer has acknowledged this node's Leave
// message.
type LeaveAcked struct{ Peer idspace.ID }

// Unpinned is sent by multicast to membership once all nodes to which this node forwarded the
// announcement of the joining node Node have responded. The neighbor map then no longer needs to
// mark Node as joining (see neighbormap.Map.Pin).
type Unpinned struct{ Node idspace.ID }

// HandedOver is placement's response to HandOver.
type HandedOver struct{ To idspace.ID }

// Withdrawn is publish's response to Withdraw.
type Withdrawn struct{}

func (*JoinRequest) local()      {}
func (*Seeds) local()            {}
func (*Reachable) local()        {}
func (*Stranger) local()         {}
func (*LeaveRequest) local()     {}
func (*BackpointerAdded) local() {}
func (*Up) local()               {}
func (*Suspect) local()          {}
func (*HoleCandidate) local()    {}
func (*Drained) local()          {}
func (*Stalled) local()          {}
func (*Inserted) local()         {}
func (*Inserting) local()        {}
func (*LeaveAcked) local()       {}
func (*Unpinned) local()         {}
func (*HandedOver) local()       {}
func (*Withdrawn) local()        {}
