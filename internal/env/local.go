package env

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Local is a message within one node, sent by the application, the host or a state machine. Peers
// cannot send Local messages. Package node dispatches them to the state machines (dispatch.go).
type Local interface{ local() }

// Messages from the host.

// Unreachable reports that SendDial could not open a link to Peer.
type Unreachable struct {
	Peer  idspace.ID
	Since mono.Time // no message sent to Peer since this time was transmitted; 0 if unknown
}

// LinkOpened reports that a link to Peer is open, and that the messages queued for it are being
// sent.
type LinkOpened struct {
	Peer   idspace.ID
	Dialed bool // this node dialed Peer, so Peer's address is known to work
}

// LinkClosed reports that the connection to Peer was closed.
type LinkClosed struct{ Peer idspace.ID }

// SelfChanged reports a change in the addresses, version or lease of this node's own record.
type SelfChanged struct {
	Record *wire.SignedRecord
	Lease  *lease.Chain // the lease that Record refers to; nil if unchanged
}

// Attributes sets the attributes that this node advertises to its neighbors. Pairs holds
// alternating names and values.
type Attributes struct{ Pairs []string }

// Requests from the application. The result of a request is an Outcome with the same Call.

// Call is a random 64-bit ID that matches a request with its response.
type Call uint64

// JoinRequest asks this node to join an overlay via one of Seeds. Without seeds, the node starts a
// new overlay.
type JoinRequest struct {
	Call   Call
	Seeds  []idspace.ID
	Client bool // join as a client instead of as a member
	// More means that seed discovery is still running and a Seeds message will follow. The node does
	// not start a new overlay before then.
	More bool
}

// Seeds reports new results of the host's seed discovery: the configured bootstrap peers, and the
// neighbors saved before a restart.
type Seeds struct {
	IDs  []idspace.ID
	More bool // discovery continues; a later Seeds message will list all seeds found by then
}

// LeaveRequest asks this node to hand over the pointers that it stores and leave the overlay.
type LeaveRequest struct {
	Call Call
	// Return means that the node rejoins immediately, to switch between client and member mode. It
	// does not withdraw its objects.
	Return bool
}

// PublishRequest publishes this node as a server of object GUID in application App.
type PublishRequest struct {
	Call     Call
	GUID     idspace.ID
	App      string
	Deadline mono.Time
	Explain  bool // wait for all roots, and return the route trace of each request
	Traced   bool // return the route traces of the requests that got a response
}

// PublishBatchRequest publishes all objects of Part in application App. Part must be a complete
// batch.
type PublishBatchRequest struct {
	Call     Call
	App      string
	Part     *batch.Part
	Deadline mono.Time
}

// UnpublishBatchRequest withdraws all objects of Part in application App. Part must be a complete
// batch.
type UnpublishBatchRequest struct {
	Call     Call
	App      string
	Part     *batch.Part
	Deadline mono.Time
}

// UnpublishRequest withdraws object GUID in application App.
type UnpublishRequest struct {
	Call     Call
	GUID     idspace.ID
	App      string
	Deadline mono.Time
}

// LocateRequest looks up the servers of object GUID in application App. The result is posted as
// Located to the state machine For, or delivered as an Outcome if For is Application.
type LocateRequest struct {
	Call       Call
	For        Machine
	GUID       idspace.ID
	App        string
	Limit      int          // maximum number of replicas to return
	First      bool         // return the first response instead of collecting several and measuring RTTs
	All        bool         // deliver each server as soon as it is found, and wait for all roots
	Fresh      bool         // query enough roots that at least one has seen every withdrawal
	Zone       string       // sort servers in this zone first
	Local      bool         // ignore servers outside Zone
	Without    []idspace.ID // servers to ignore
	ForMessage bool         // a message to a server follows, so responses include its relay neighbors
	Explain    bool         // Explain and Traced are as in PublishRequest
	Traced     bool
	Deadline   mono.Time
}

// SendRequest sends Payload to the root of Key or, if Object is set, to the nearest server of the
// object Key.
type SendRequest struct {
	Call     Call
	Key      idspace.ID
	Object   bool
	Exact    bool // deliver only to the node whose ID equals Key
	App      string
	Payload  []byte
	Signed   bool
	Repeat   bool   // resend until a reply arrives; the message may be delivered more than once
	Raced    bool   // send a copy towards each root of the object; several servers may receive it
	Routers  []byte // if the node Key is a client: the packed IDs of its routers
	Span     []byte // the caller's tracing span, if any (see wire.AppMessage)
	Deadline mono.Time
}

// MulticastRequest sends Payload to every node whose ID begins with the first Digits digits of
// Prefix. If Question is set, the replies of the handlers are collected.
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

// HandlerReply is the application's response to the Upcall with the same Ticket.
type HandlerReply struct {
	For     Machine // copied from the Upcall
	Ticket  uint64
	Payload []byte
	Error   string       // the error returned by the handler; empty on success
	Refused wire.Refusal // set if the message was refused instead of handled
}

// Cancel reports that the caller no longer waits for the result of Call.
type Cancel struct{ Call Call }

// Messages between state machines.

// Heard reports that Peer acknowledged a routed message after RTT. From routing to heartbeat.
type Heard struct {
	Peer idspace.ID
	RTT  time.Duration
}

// Missed reports that Peer did not acknowledge a routed message in time. From routing to heartbeat.
type Missed struct{ Peer idspace.ID }

// Unheard requests a probe of Peer, a neighbor that stores pointers from this node and has sent
// nothing for a long time. From placement to heartbeat.
type Unheard struct{ Peer idspace.ID }

// Probe asks heartbeat to check whether Peer is alive and accepts a link for the given use.
// Heartbeat responds with a Verdict.
type Probe struct {
	Peer idspace.ID
	Use  wire.Use // the intended use of the link; USE_NONE only measures the RTT
	For  Machine  // the state machine that receives the Verdict
}

// Verdict is the result of a Probe. For is Heartbeat if the result is unsolicited, because the peer
// responded after the probe had timed out.
type Verdict struct {
	Peer    idspace.ID
	For     Machine
	Alive   bool
	Refused bool // Peer is alive, but Peer or this node is at its link limit
	RTT     time.Duration
	Coord   wire.Coord // Peer's network coordinate
	By      idspace.ID // if not Alive: another node that can reach Peer, or zero if none is known
}

// Use tells heartbeat what this node now uses the link to Peer for.
type Use struct {
	Peer       idspace.ID
	Use        wire.Use // USE_NONE if this node no longer uses the link
	Protect    bool     // the host must not close the connection
	Generation uint64   // generation of Peer's record, for hints that report Peer as dead
}

// Hints passes on a neighbor's report that some nodes are dead. From membership to heartbeat, which
// probes these nodes.
type Hints struct {
	From idspace.ID
	Refs []byte // the nodes, as packed short references
	// Silent means that the hint is only implied: the neighbor omitted the nodes from its own neighbor
	// list, possibly because it does not know them.
	Silent bool
}

// Pointed reports a new backpointer: Peer has added this node to its tables. From heartbeat to
// membership, for which Peer is a candidate that already has an open link.
type Pointed struct{ Peer idspace.ID }

// Up, Suspect and Down report a change in the liveness of a neighbor. From heartbeat to membership.
type (
	Up      struct{ Peer idspace.ID }
	Suspect struct{ Peer idspace.ID }
	Down    struct {
		Peer  idspace.ID
		Why   DownReason
		Heirs []byte     // with reason Left: the replacements that Peer suggested, as short references
		By    idspace.ID // with reason CutOff: a node that can reach Peer
	}
)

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

// Changed reports a change in the neighbor map, the leaf set or the state of a neighbor. From
// membership to the state machines that depend on these tables.
type Changed struct {
	Added, Removed []idspace.ID
	Dead           []idspace.ID // the subset of Removed that died or left
}

// Named passes on a candidate for a hole in the neighbor map, as returned by a witness. From
// holecheck to membership, which probes the candidate and posts the result.
type Named struct{ Record *wire.SignedRecord }

// Judged is the result of probing a candidate for a hole. A live candidate is not necessarily in a
// table afterwards, because it or this node may be at its link limit. From membership to holecheck.
type Judged struct {
	Peer  idspace.ID
	Alive bool
	By    idspace.ID // if Peer does not respond to this node: a node that can reach it
}

// Witnessed reports that a hole check has made progress, so requests that wait for it can be routed
// again. From holecheck to routing.
type Witnessed struct{}

// OutOfReach reports that Peer is alive but unreachable from this node. From membership to
// holecheck.
type OutOfReach struct{ Peer idspace.ID }

// Strangers reports that this overlay is merging with another one. Before Until, no object or node
// may be reported as absent. From membership to locate and holecheck.
type Strangers struct{ Until mono.Time }

// Activated reports that this node has become a member. From membership to routing, placement and
// publish.
type Activated struct{}

// Drained reports that all requests that this node forwarded while joining have completed or timed
// out. From routing to membership.
type Drained struct{}

// Stalled reports that this node's process was paused for the duration For, so its tables may be
// out of date. From heartbeat to membership.
type Stalled struct{ For time.Duration }

// Departing reports that this node has announced its leave, so other nodes must not add it to their
// tables. From membership to heartbeat.
type Departing struct{}

// Insert announces a joining node to all nodes that need it in their tables: those that share the
// first Digits digits of its ID (JSAC §III-C). From membership to multicast, which responds with
// Inserted.
type Insert struct {
	Node      idspace.ID
	Digits    int
	Insertion *wire.Insertion
}

// Inserted reports that the multicast for the Insert with the same Insertion has ended. Reached is
// the number of nodes reached, and Failed the number of subtrees that did not respond.
type Inserted struct {
	Node            idspace.ID
	Insertion       *wire.Insertion
	Reached, Failed int
}

// Inserting reports that an insertion multicast for a joining node has reached this node. From
// multicast to membership, which responds with InsertingDone. Spread identifies the multicast in
// both messages.
type Inserting struct {
	Spread    uint64
	Insertion *wire.Insertion
}

// InsertingDone reports that this node has added the joining node to its tables and handed over the
// pointers that belong there, or does not need that node. Failed is set if the insertion did not
// complete. From membership to multicast.
type InsertingDone struct {
	Spread uint64
	Failed bool
}

// Released reports that Peer has acknowledged this node's Leave message. From heartbeat to
// membership.
type Released struct{ Peer idspace.ID }

// Unpinned reports that all nodes to which this node forwarded the insertion of Node have
// responded, so Node need not stay pinned in the neighbor map. From multicast to membership.
type Unpinned struct{ Node idspace.ID }

// HandOver asks placement to send the node To every pointer whose next hop is To. A zero To means
// that this node is leaving: each pointer then goes to the node that takes over from this one. From
// membership to placement, which responds with HandedOver.
type (
	HandOver struct {
		To         idspace.ID
		Generation uint64 // generation of To's record
	}
	HandedOver struct{ To idspace.ID }
)

// Settled reports that all off-path copies of a server's pointer have been updated to its newest
// record, or that the wait for them has timed out. From placement to publish.
type Settled struct {
	GUID   idspace.ID
	App    string
	Server idspace.ID
}

// Located is the result of a LocateRequest made by a state machine.
type Located struct {
	Call     Call
	Status   Status
	Replicas []Replica
	Ways     []Way  // route traces, as in Outcome
	Silent   Silent // the object's last server, if it is unresponsive
	Walked   bool   // an iterative lookup was needed: routed queries were lost or not trusted
}

// Settle starts an iterative lookup of this node's ring neighbors, beginning with the nodes in By.
// From membership to locate, which passes the nodes that it discovers back to membership.
type Settle struct{ By []idspace.ID }

// Survey starts a placement audit, which checks whether the nodes closest to the given salted keys
// of an object hold this node's pointer. From publish to locate.
type Survey struct {
	GUID   idspace.ID
	App    string
	Salts  []int
	Sample bool // the object is a sample that represents all objects of this node
	Before int  // number of earlier audits that found the pointer missing
}

// Surveyed is the result of a placement audit (Survey). From locate to placement and publish.
type Surveyed struct {
	Survey
	Roots []Surrounding // indexed by salt; an entry is empty if not audited or no node responded
}

// Surrounding lists which of the nodes closest to a key hold a pointer and which lack it. Lack is
// empty if enough nodes hold the pointer.
type Surrounding struct {
	Have, Lack []idspace.ID
	Digits     int // the same nodes are closest to every key that shares this many leading digits
}

// Withdraw asks publish to withdraw all objects of this node, which is leaving. From membership to
// publish, which responds with Withdrawn.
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
