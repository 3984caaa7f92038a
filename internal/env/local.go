package env

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Local is a message from this node to itself: from the application, from the host, or from one
// machine to another. No peer can send one. Package node says which machines get which
// (dispatch.go).
type Local interface{ local() }

// ---- from the host ----

// Unreachable: a SendDial to Peer could not open a link.
type Unreachable struct {
	Peer  idspace.ID
	Since mono.Time // nothing that was sent to it since then has left; 0: it may have
}

// LinkOpened: a link to Peer was opened, and the messages that waited for it leave now.
type LinkOpened struct {
	Peer   idspace.ID
	Dialed bool // this node has dialed it, at its address
}

// LinkClosed: the connection to Peer has gone.
type LinkClosed struct{ Peer idspace.ID }

// SelfChanged: this node's own record has changed: its addresses, its version or its lease.
type SelfChanged struct {
	Record *wire.SignedRecord
	Lease  *lease.Chain // the lease that the record names, nil if it is the same as before
}

// Attributes: this node says something else about itself: names and values by turns.
type Attributes struct{ Pairs []string }

// ---- from the application; the answer is an Outcome with the same Call ----

// Call is 64 random bits that name one request and its answer.
type Call uint64

// JoinRequest: become a member by way of one of Seeds. Without seeds this node starts a new
// overlay.
type JoinRequest struct {
	Call   Call
	Seeds  []idspace.ID
	Client bool // become a client of members instead
	// More: seeds are still being looked up, and a Seeds message follows. Until then no new
	// overlay is started.
	More bool
}

// Seeds: the host has looked up nodes again by which an overlay can be joined: those that the user
// has named, and neighbors remembered from before a restart.
type Seeds struct {
	IDs  []idspace.ID
	More bool // the search goes on, and another Seeds message will name all that are known by then
}

// LeaveRequest: hand over what this node stores, and leave the overlay.
type LeaveRequest struct {
	Call Call
	// Return: this node joins again at once, as a client instead of a member or the reverse. It
	// withdraws nothing.
	Return bool
}

// PublishRequest: this node serves GUID for App.
type PublishRequest struct {
	Call     Call
	GUID     idspace.ID
	App      string
	Deadline mono.Time
	Explain  bool // wait for all roots, and say which way each request took
	Traced   bool // say which way the requests took that were answered
}

// PublishBatchRequest: this node serves all objects of Part, which is a whole batch, for App.
type PublishBatchRequest struct {
	Call     Call
	App      string
	Part     *batch.Part
	Deadline mono.Time
}

// UnpublishBatchRequest: this node serves the objects of Part, which is a whole batch, for App no
// longer.
type UnpublishBatchRequest struct {
	Call     Call
	App      string
	Part     *batch.Part
	Deadline mono.Time
}

// UnpublishRequest: this node serves GUID for App no longer.
type UnpublishRequest struct {
	Call     Call
	GUID     idspace.ID
	App      string
	Deadline mono.Time
}

// LocateRequest: find the servers of GUID for App. The machine For gets a Located message; if For
// is Application, the application gets an Outcome.
type LocateRequest struct {
	Call       Call
	For        Machine
	GUID       idspace.ID
	App        string
	Limit      int          // the most replicas to return
	First      bool         // the first answer will do; otherwise several are gathered and measured
	All        bool         // deliver every server as soon as it is found, and wait for all roots
	Fresh      bool         // ask so many roots that one of them knows of every withdrawal
	Zone       string       // servers in this zone come first
	Local      bool         // servers in other zones do not count
	Without    []idspace.ID // servers that do not count
	ForMessage bool         // a message to a server follows: answers name its doors
	Explain    bool         // as in PublishRequest
	Traced     bool
	Deadline   mono.Time
}

// SendRequest: send Payload to the root of Key or, with Object set, to the nearest server of the
// object Key.
type SendRequest struct {
	Call     Call
	Key      idspace.ID
	Object   bool
	Exact    bool // only the node whose identifier is Key may answer
	App      string
	Payload  []byte
	Signed   bool
	Repeat   bool   // send it again while no answer comes; it may be delivered more than once
	Raced    bool   // send copies towards all roots of the object; several servers may get it
	Routers  []byte // if the node Key is a client: its routers, packed
	Span     []byte // if it is traced: the caller's span (wire.AppMessage)
	Deadline mono.Time
}

// MulticastRequest: send Payload to every node whose identifier begins with the first Digits
// digits of Prefix. If it is a Question, the applications' replies are gathered.
type MulticastRequest struct {
	Question bool
	Call     Call
	Prefix   idspace.ID
	Digits   int
	App      string
	Payload  []byte
	Signed   bool
	Deadline mono.Time
}

// HandlerReply: the application has handled the message that it got as Ticket.
type HandlerReply struct {
	For     Machine // of the Upcall
	Ticket  uint64
	Payload []byte
	Error   string       // the handler's own error, "" if none
	Refused wire.Refusal // why the message was not handled, if it was not
}

// Cancel: the caller of Call no longer waits.
type Cancel struct{ Call Call }

// ---- from machine to machine ----

// Heard: Peer has acknowledged an envelope after RTT. From routing to heartbeat.
type Heard struct {
	Peer idspace.ID
	RTT  time.Duration
}

// Missed: Peer has not acknowledged an envelope in time. From routing to heartbeat.
type Missed struct{ Peer idspace.ID }

// Unheard: a neighbor that stores pointers from here has been silent for long. From placement to
// heartbeat, which probes it.
type Unheard struct{ Peer idspace.ID }

// Probe: find out whether Peer is alive, and whether this node may use it. To heartbeat, which
// answers with a Verdict.
type Probe struct {
	Peer idspace.ID
	Use  wire.Use // none: measure the round trip only
	For  Machine  // the machine that gets the Verdict
}

// Verdict answers a Probe. If For is Heartbeat, no machine has asked: an answer came after its
// series was over.
type Verdict struct {
	Peer    idspace.ID
	For     Machine
	Alive   bool
	Refused bool // it is alive, but it or this node has no room for the link
	RTT     time.Duration
	Coord   wire.Coord // its network coordinate
	By      idspace.ID // if not alive: another node that reaches it, zero if none is known
}

// Use: this node uses the link to Peer like this from now on. To heartbeat.
type Use struct {
	Peer       idspace.ID
	Use        wire.Use // none: no longer
	Protect    bool     // the host must not close the connection
	Generation uint64   // of Peer's record; dead hints name it
}

// Hints: a neighbor says that some nodes are dead. From membership to heartbeat, which probes
// them.
type Hints struct {
	From idspace.ID
	Refs []byte // short references
	// Silent: the neighbor does not say so, but has left them out where it names its own
	// neighbors. It may not know them.
	Silent bool
}

// Pointed: Peer has begun to point at this node. From heartbeat to membership: it is a candidate
// whose link is open already.
type Pointed struct{ Peer idspace.ID }

// Up, Suspect and Down are heartbeat's verdicts on a neighbor. To membership.
type (
	Up      struct{ Peer idspace.ID }
	Suspect struct{ Peer idspace.ID }
	Down    struct {
		Peer  idspace.ID
		Why   DownReason
		Heirs []byte     // Left: the replacements that it has named, as short references
		By    idspace.ID // CutOff: a node that reaches it
	}
)

// DownReason is why a neighbor can no longer be used.
type DownReason uint8

// The reasons.
const (
	Dead     DownReason = iota // it did not answer
	Left                       // it said goodbye
	Unlinked                   // it or this node had no room for the link
	CutOff                     // it does not answer this node, but another one
)

// State returns the state that observers see of a neighbor that went for this reason.
func (r DownReason) State() NeighborState {
	return [...]NeighborState{Dead: NeighborDead, Left: NeighborLeft, Unlinked: NeighborUnlinked, CutOff: NeighborCutOff}[r]
}

// Changed: the neighbor map, the leaf set or the state of a neighbor has changed. From membership
// to the machines that depend on them.
type Changed struct {
	Added, Removed []idspace.ID
	Dead           []idspace.ID // those of Removed that are dead or have left
}

// Named: a witness says that this node belongs into an empty slot of the map. From witness to
// membership. Judged answers it when the gate has decided. A node that is alive need not be in a
// table then: it, or this node, may have no room.
type (
	Named  struct{ Record *wire.SignedRecord }
	Judged struct {
		Peer  idspace.ID
		Alive bool
		By    idspace.ID // if it does not answer this node: one that reaches it
	}
)

// Witnessed: more is known about a hole. From witness to routing.
type Witnessed struct{}

// OutOfReach: Peer lives, but this node cannot reach it. From membership to witness.
type OutOfReach struct{ Peer idspace.ID }

// Strangers: another overlay was met. Until the two have merged, nothing is known to be absent.
// From membership to locate and witness.
type Strangers struct{ Until mono.Time }

// Activated: this node is a member now. From membership to routing, placement and publish.
type Activated struct{}

// Drained: the requests that this node has passed on while joining are answered. From routing to
// membership.
type Drained struct{}

// Stalled: this node did not run for a while, so what it believes may be out of date. From
// heartbeat to membership.
type Stalled struct{ For time.Duration }

// Departing: this node has said goodbye, and others must not point at it. From membership to
// heartbeat.
type Departing struct{}

// Insert: tell all nodes about a joining one that need to know it. These share the first Digits
// digits of its ID (JSAC §III-C). From membership to multicast, which answers with Inserted.
type Insert struct {
	Node      idspace.ID
	Digits    int
	Insertion *wire.Insertion
}

// Inserted: the multicast for an Insert, of the same Insertion, has ended. It has reached so many
// nodes, and Failed branches did not answer.
type Inserted struct {
	Node            idspace.ID
	Insertion       *wire.Insertion
	Reached, Failed int
}

// Inserting: this node has to know the node of Insertion. From multicast to membership, which
// answers with an InsertingDone that has the same Spread.
type Inserting struct {
	Spread    uint64
	Insertion *wire.Insertion
}

// InsertingDone: this node points at the new one and has handed over the pointers that belong
// there, or need not do so. Failed: it has not. From membership to multicast.
type InsertingDone struct {
	Spread uint64
	Failed bool
}

// Released: Peer has acknowledged this node's goodbye. From heartbeat to membership.
type Released struct{ Peer idspace.ID }

// Unpinned: all nodes that this one has told about Node have answered. From multicast to
// membership.
type Unpinned struct{ Node idspace.ID }

// HandOver: send to To every pointer whose path goes there from here. If To is zero, this node
// leaves: send each pointer to the node that is next without it. From membership to placement,
// which answers with HandedOver.
type (
	HandOver struct {
		To         idspace.ID
		Generation uint64 // of To's record
	}
	HandedOver struct{ To idspace.ID }
)

// Settled: the nodes that store copies of a server's pointer beside its paths have its newest
// record, or have had enough time. From placement to publish.
type Settled struct {
	GUID   idspace.ID
	App    string
	Server idspace.ID
}

// Located answers LocateRequest.
type Located struct {
	Call     Call
	Status   Status
	Replicas []Replica
	Ways     []Way  // as in Outcome
	Silent   Silent // as in Outcome
	Walked   bool   // others have not passed the questions on, or may have lied
}

// Settle: ask who is next to this node on the ring, By these nodes first. From membership to
// locate, which has membership learn whom they name.
type Settle struct{ By []idspace.ID }

// Survey: look whether the nodes nearest to some salted keys of an object have this node's pointer
// to it. From publish to locate.
type Survey struct {
	GUID   idspace.ID
	App    string
	Salts  []int
	Sample bool // the object stands for all that this node serves
	Before int  // how often something was missing already
}

// Surveyed answers Survey, to placement and publish.
type Surveyed struct {
	Survey
	Roots []Surrounding // by salt; empty if that was not to be looked at, or nobody has answered
}

// Surrounding is which of the nodes nearest to a key have a pointer, and which lack it. If enough
// have it, nobody is listed as lacking it.
type Surrounding struct {
	Have, Lack []idspace.ID
	Digits     int // the same nodes are nearest to all keys that begin with so many digits of this one
}

// Withdraw: withdraw everything that this node has published, since it leaves. From membership to
// publish, which answers with Withdrawn.
type (
	Withdraw  struct{}
	Withdrawn struct{}
)

func (*Unreachable) local()           {}
func (*LinkOpened) local()            {}
func (*LinkClosed) local()            {}
func (*SelfChanged) local()           {}
func (*Attributes) local()            {}
func (*JoinRequest) local()           {}
func (*Seeds) local()                 {}
func (*LeaveRequest) local()          {}
func (*PublishRequest) local()        {}
func (*PublishBatchRequest) local()   {}
func (*UnpublishBatchRequest) local() {}
func (*UnpublishRequest) local()      {}
func (*LocateRequest) local()         {}
func (*SendRequest) local()           {}
func (*HandlerReply) local()          {}
func (*Cancel) local()                {}
func (*Heard) local()                 {}
func (*Missed) local()                {}
func (*Unheard) local()               {}
func (*Probe) local()                 {}
func (*Verdict) local()               {}
func (*Use) local()                   {}
func (*Hints) local()                 {}
func (*Pointed) local()               {}
func (*Up) local()                    {}
func (*Suspect) local()               {}
func (*Down) local()                  {}
func (*Changed) local()               {}
func (*Strangers) local()             {}
func (*OutOfReach) local()            {}
func (*Stalled) local()               {}
func (*Named) local()                 {}
func (*Judged) local()                {}
func (*Witnessed) local()             {}
func (*Activated) local()             {}
func (*Drained) local()               {}
func (*Departing) local()             {}
func (*Settle) local()                {}
func (*Survey) local()                {}
func (*Surveyed) local()              {}
func (*Located) local()               {}
func (*MulticastRequest) local()      {}
func (*Insert) local()                {}
func (*Inserted) local()              {}
func (*Inserting) local()             {}
func (*InsertingDone) local()         {}
func (*Unpinned) local()              {}
func (*Released) local()              {}
func (*HandOver) local()              {}
func (*HandedOver) local()            {}
func (*Settled) local()               {}
func (*Withdraw) local()              {}
func (*Withdrawn) local()             {}
