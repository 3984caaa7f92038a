package env

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Local is a message within one node, sent by the application, the host or a state machine. Peers
// cannot send Local messages. Package node dispatches them to the state machines (dispatch.go).
//
// A message for one state machine is in the file local_NAME.go of that machine. This
// file has those that go to several, or to the node itself. The result of a request from the
// application is an Outcome with the same Call.
type Local interface{ local() }

// Unreachable reports that SendDial could not open a link to Peer.
type Unreachable struct {
	Peer  idspace.ID
	Since mono.Time // messages sent to Peer since this time were all dropped; 0 if unknown
}

// LinkOpened reports that a link to Peer is open, and that the messages queued for it are being
// sent.
type LinkOpened struct {
	Peer   idspace.ID
	Dialed bool // this node dialed Peer, so Peer's address is known to work
}

// SelfChanged reports a change in the addresses, version or lease of this node's own record.
type SelfChanged struct {
	Record *wire.SignedRecord
	Lease  *lease.Chain // the lease that Record refers to; nil if unchanged
}

// Call is a random 64-bit ID that matches a request with its response.
type Call uint64

// PeerFate is sent by the host when it has learned what has become of a member that is gone.
type PeerFate struct {
	Peer idspace.ID
	Fate Fate
}

// A Fate is what the host knows of such a member.
type Fate uint8

// The fates.
const (
	FateRefused Fate = iota // its host has refused a connection
	FateStopped             // it has announced its end
	FateRemoved             // the overlay has shut it out
)

// HandlerReply is the application's response to the Upcall with the same Ticket.
type HandlerReply struct {
	For      Machine // copied from the Upcall
	Ticket   uint64
	Payload  []byte
	Error    string       // the error returned by the handler; empty on success
	Declined bool         // with Error: the handler has done nothing
	Refused  wire.Refusal // set if the message was refused instead of handled
	// Rejected maps the indexes of the replies in Upcall.Merge that Payload omits to the reasons.
	Rejected map[int]string
}

// Cancel reports that the caller no longer waits for the result of Call.
type Cancel struct{ Call Call }

// Verdict is the result of a Probe. If Peer responds after the probe has timed out, heartbeat posts
// an unsolicited Verdict with For set to Heartbeat.
type Verdict struct {
	Peer    idspace.ID
	For     Machine
	Alive   bool
	Left    bool          // if not Alive: Probe.Helper has seen Peer leave
	Refused bool          // Peer is alive, but Peer or this node is at its link limit
	RTT     time.Duration // Peer's distance, to which the probe has added a sample
	Coord   wire.Coord    // Peer's network coordinate
	By      idspace.ID    // if not Alive: another node that can reach Peer, or zero if none is known
}

// Down is sent by heartbeat when a neighbor can no longer be used.
type Down struct {
	Peer  idspace.ID
	Why   DownReason
	Heirs []byte     // with reason Left: the replacements that Peer suggested, as short references
	By    idspace.ID // with reason CutOff: a node that can reach Peer
}

// DownReason is the reason why a neighbor can no longer be used.
type DownReason uint8

// Reasons for a Down message.
const (
	Dead     DownReason = iota // the neighbor did not respond to probes
	Left                       // the neighbor left gracefully
	Unlinked                   // the neighbor or this node dropped the link because of its link limit
	CutOff                     // the neighbor responds to another node, but not to this one
)

// State returns the NeighborState that observers see for a neighbor removed for reason r.
func (r DownReason) State() NeighborState {
	return [...]NeighborState{Dead: NeighborDead, Left: NeighborLeft, Unlinked: NeighborUnlinked, CutOff: NeighborCutOff}[r]
}

// Changed reports a change in the neighbor map, the leaf set or the state of a neighbor. Membership
// sends it to the state machines that depend on these tables.
type Changed struct {
	Added, Removed []idspace.ID
	Dead           []idspace.ID // the subset of Removed that died or left
}

// Strangers is sent by membership to locate and holecheck when this overlay starts to merge with
// another one. They must not report any object or node as absent before the time Until.
type Strangers struct{ Until mono.Time }

// Activated is sent by membership to routing, placement, publish and multicast when this node has
// become a member.
type Activated struct{}

// Audited is the result of the placement audit that an Audit requested. Locate sends it to
// placement and publish.
type Audited struct {
	Audit
	Roots []Surrounding // indexed by salt; an entry is empty if not audited or no node responded
}

// Surrounding is the placement audit's result for one key. Of the nodes closest to the key, Have
// lists those that hold the pointer, and Lack those that do not. Lack is empty if enough nodes hold
// the pointer.
type Surrounding struct {
	Have, Lack []idspace.ID
	Digits     int // the result applies to all keys with this many leading digits in common
}

func (*Unreachable) local()  {}
func (*LinkOpened) local()   {}
func (*SelfChanged) local()  {}
func (*PeerFate) local()     {}
func (*HandlerReply) local() {}
func (*Cancel) local()       {}
func (*Verdict) local()      {}
func (*Down) local()         {}
func (*Changed) local()      {}
func (*Strangers) local()    {}
func (*Activated) local()    {}
func (*Audited) local()      {}
