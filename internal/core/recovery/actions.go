package recovery

import (
	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// An Action is something that the owner of a Machine must do. Actions must begin in the order in
// which Poll returns them.
type Action interface{ isAction() }

// An Operation is an action that the owner ends with OnEnded.
type Operation interface {
	Action
	isOperation()
}

// TestReach asks one of the seeds to dial this host back, if that can tell anything new. The owner
// reports a failure with OnBehindNAT.
type TestReach struct{ Seeds []idspace.ID }

// Join submits an env.JoinRequest, and calls OnReady if it succeeds. Without seeds, it founds an
// overlay.
type Join struct {
	env.Seeds
	Client bool
	Eager  bool
}

// Leave has the core leave the overlay for a change of role.
type Leave struct{}

// Abort cancels the operation in flight.
type Abort struct{}

// Restart starts a new generation of the node in the given role.
type Restart struct{ Role Role }

// EndInterim makes an interim member a regular one, without a restart.
type EndInterim struct{}

// LookUp queries the sources of seeds, and cancels the previous lookup. The owner calls OnSeeds
// with each result, and then OnLookupEnded.
type LookUp struct {
	Number   int
	Deadline mono.Time
}

// Learn makes a node dialable at the given addresses.
type Learn struct {
	Node      Node
	Addresses []Address
}

// Search waits for a turn of the dial scheduler. The owner then resolves Listed and the addresses
// in the contact's record, calls BeginSearch, makes the handshakes, and calls OnSearched.
type Search struct {
	dial.Search
	Listed []Address
}

// Connect opens a connection to a node unless there is a working one, and then calls OnConnected.
type Connect struct{ ID idspace.ID }

// Greet sends this node's record to a connected node.
type Greet struct{ ID idspace.ID }

// Hello asks a connected peer to reply once Machine.IsSettled holds there; see OnHelloReply.
type Hello struct{ ID idspace.ID }

// Probe has the core check whether a node is in the same overlay, and merge the two if not. A
// client asks the node to become its router.
type Probe struct{ ID idspace.ID }

// Tell passes a message to the core.
type Tell struct{ Message env.Local }

// Pace updates the dial scheduler.
type Pace struct{ dial.Losses }

// Release closes the connections to the seeds that have not become neighbors.
type Release struct{ IDs []idspace.ID }

// Joined ends the Request.
type Joined struct{}

// Failed ends the Request, or reports its trouble if its policy is KeepTrying.
type Failed struct{ Cause Cause }

// A Cause says why a node has not joined.
type Cause uint8

// The causes.
const (
	TimedOut    Cause = iota // no contact has admitted the node yet
	NoSeeds                  // it has no contact, and must not found an overlay
	NotAdmitted              // all its contacts have other secrets
	Refused                  // the core has given up; the outcome of Join says why
)

func (TestReach) isAction()  {}
func (Join) isAction()       {}
func (Leave) isAction()      {}
func (Abort) isAction()      {}
func (Restart) isAction()    {}
func (EndInterim) isAction() {}
func (LookUp) isAction()     {}
func (Learn) isAction()      {}
func (Search) isAction()     {}
func (Connect) isAction()    {}
func (Greet) isAction()      {}
func (Hello) isAction()      {}
func (Probe) isAction()      {}
func (Tell) isAction()       {}
func (Pace) isAction()       {}
func (Release) isAction()    {}
func (Joined) isAction()     {}
func (Failed) isAction()     {}

func (TestReach) isOperation() {}
func (Join) isOperation()      {}
func (Leave) isOperation()     {}

// An outbox collects the results of Poll.
type outbox struct {
	now     mono.Time
	actions []Action
	next    mono.Time // the earliest time that a decision waits for, or 0
}

func (o *outbox) do(a Action) { o.actions = append(o.actions, a) }

// wakeAt makes Poll ask to be called at t, unless that has come.
func (o *outbox) wakeAt(t mono.Time) {
	if t > o.now && (o.next == 0 || t < o.next) {
		o.next = t
	}
}

// dueOrWake reports whether t has come, and otherwise calls wakeAt.
func (o *outbox) dueOrWake(t mono.Time) bool {
	o.wakeAt(t)
	return t <= o.now
}
