package env

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Delivery is a value that a node passes to its application: an Outcome, a Found or an Upcall.
type Delivery interface{ delivery() }

// Status is the result code of a request.
type Status uint8

// Result codes.
const (
	OK             Status = iota
	Absent                // the roots agree that the object does not exist
	Unknown               // the roots could not be queried
	NotJoined             // this node has not joined an overlay
	NoRoute               // there is no next hop, or the addressed node was not reached
	NoHandler             // the destination has no handler for the application
	Busy                  // this node or a peer has too many requests in flight
	TooLarge              // the payload exceeds wire.MaxPayload
	TimedOut              // the deadline passed before the message was delivered
	MaybeDelivered        // the message may have been delivered, but no reply arrived
	Limit                 // storing the pointer would exceed a node's limit
	Invalid               // the queried nodes reject this node's record
	Draining              // this node publishes nothing more; reported by the host
	NotNearby             // the nearby nodes know no server within the requested RTT
)

var statusNames = [...]string{
	"ok", "absent", "unknown", "not joined", "no route", "no handler", "busy", "payload too large",
	"timed out", "maybe delivered", "limit", "invalid", "draining", "not nearby",
}

// String returns the name of the status, as used in traces.
func (s Status) String() string { return statusNames[s] }

// StatusOf converts a peer's refusal code to the status reported to the caller.
func StatusOf(r wire.Refusal) Status {
	switch r {
	case wire.Refusal_REFUSAL_NONE:
		return OK
	case wire.Refusal_REFUSAL_NO_HANDLER:
		return NoHandler
	case wire.Refusal_REFUSAL_BUSY:
		return Busy
	case wire.Refusal_REFUSAL_TOO_LARGE:
		return TooLarge
	case wire.Refusal_REFUSAL_NOT_JOINED, wire.Refusal_REFUSAL_UNSURE:
		return Unknown
	case wire.Refusal_REFUSAL_LIMIT:
		return Limit
	case wire.Refusal_REFUSAL_DUPLICATE:
		return MaybeDelivered
	case wire.Refusal_REFUSAL_INVALID:
		return Invalid
	}
	return NoRoute
}

// Replica describes one server of an object in the result of a lookup.
type Replica struct {
	Server   idspace.ID
	Record   *wire.SignedRecord // the server's node record, which has its addresses
	RTT      time.Duration      // the pointer holder's estimate, unless OwnRTT or Measured is set
	OwnRTT   bool               // RTT is this node's distance to the server
	Measured bool               // like OwnRTT, and the server has just been heard from
	Suspect  bool               // the server is reported dead, or cannot be reached directly
	Left     time.Duration      // time until the pointer expires, unless a lease token renews it
	Via      []idspace.ID       // path from this node to the node that returned the pointer
	Coord    wire.Coord         // the server's network coordinate, if known
	Doors    []byte             // the server's relay neighbors as packed wire.ServerRefs, if known
	Guests   bool               // the server also publishes for non-member peers such as Kubo
	Routers  []byte             // if the server is a client: the packed IDs of its routers

	Sequence struct{ Generation, Counter uint64 } // of the server's pointer; see pointers.Sequence
}

// Found reports partial results of a lookup for a list, or one with Early set. Each server is
// reported once, before the lookup's Outcome.
type Found struct {
	Call     Call
	Replicas []Replica
}

// Outcome is the final result of an application's request. Which fields are set depends on the kind
// of request.
type Outcome struct {
	Call       Call
	Status     Status
	Replicas   []Replica     // locate: the servers found
	Incomplete bool          // locate, if paged: the object may have further servers
	Lasting    bool          // with status Unknown: a retry in the next seconds would end the same
	Placed     []idspace.ID  // publish: the roots that acknowledged the pointer
	Missing    []idspace.ID  // batch publish or withdrawal: objects acknowledged by too few roots
	Superseded []idspace.ID  // batch: objects since withdrawn (for a publish) or published
	Replica    Replica       // send: the node that replied
	Path       []idspace.ID  // send: the nodes on the message's path, including both ends
	RTT        time.Duration // send: time from sending the message to receiving the reply
	Reply      []byte        // send: the payload of the reply
	Error      string        // send: the error returned by the remote handler
	Ways       []Way         // route traces: one per root with Explain, one per response with Traced
	Spread     Spread        // multicast: how many nodes were reached

	Answers    [][]byte           // multicast query: the replies, merged en route where possible
	Sources    []*wire.Source     // multicast query: the source of each of Answers
	Unanswered []*wire.Unanswered // multicast query: some of the subtrees that did not respond

	RetryAfter time.Duration // with status Busy or Limit: the delay before a retry, 0 if unknown
	PeerBusy   bool          // with status Busy: another node has refused the message
	Declined   bool          // with status Busy: the handler of Replica has declined the message
	Refused    []Refused     // with status Limit: the nodes known to have refused the pointer
	Silent     Silent        // with Absent or Unknown: the object's last server, if unresponsive
}

// Silent identifies an unresponsive server, and for how long it has been unresponsive. The zero
// value means that there is no such server.
type Silent struct {
	Server idspace.ID
	For    time.Duration
}

// Way is the route trace of a request: its hops up to the node that responded. Hops is empty if
// there was no response or the route is unknown.
type Way struct {
	Hops     []*wire.HopNote
	Answered mono.Time // when the response arrived
}

// Refused identifies a node that refused to store a pointer because of a limit. The node is a root
// of the object, or this node itself.
type Refused struct {
	By         idspace.ID
	Limit      LimitKind
	RetryAfter time.Duration // delay before a retry, 0 if unknown
}

// LimitKind identifies the storage limit that was reached.
type LimitKind uint8

// Storage limits (docs/protocol/README.md §6.7).
const (
	LimitUnsaid LimitKind = iota // the node did not specify the limit
	LimitServer                  // number of pointers to one server
	LimitObject                  // number of servers of one object
	LimitNode                    // total number of pointers stored at one node
	LimitBytes                   // total size of the pointers stored at one node
	LimitPeer                    // number or size of the pointers received from one peer
	LimitServed                  // number of objects that this node publishes
)

var limitNames = [...]string{
	"not said which", "pointers of one server", "servers of the object", "pointers at one node",
	"bytes of pointers at one node", "pointers brought by one peer", "objects published here",
}

// LimitOf converts a limit reported by a peer. Unknown values become LimitUnsaid.
func LimitOf(l wire.Limit) LimitKind {
	if l < wire.Limit_LIMIT_UNSAID || l > wire.Limit_LIMIT_PEER {
		return LimitUnsaid
	}
	return LimitKind(l)
}

// String returns the name of the limit, as used in error messages.
func (k LimitKind) String() string { return limitNames[min(int(k), len(limitNames)-1)] }

// Spread holds the delivery counts of a multicast.
type Spread struct {
	Reached int // number of nodes that received the multicast
	Handled int // number of nodes whose handler returned no error
	Failed  int // number of subtrees that did not respond in time
}

// Upcall passes an incoming message to the handler of application App. The host responds with a
// HandlerReply that has the same Ticket.
type Upcall struct {
	For     Machine // the state machine that awaits the reply: Messages or Multicast
	Ticket  uint64
	App     string
	GUID    idspace.ID // the destination object; zero for a message to a node
	Key     idspace.ID // the key to which the message was routed
	Call    Call
	From    idspace.ID         // the claimed sender
	PrevHop idspace.ID         // the previous hop; zero if this node is the sender
	Origin  *wire.SignedRecord // the sender's signature, which the host verifies; nil if unsigned
	Payload []byte
	Merge   [][]byte       // if set, there is no message; the handler must merge these replies
	Sources []*wire.Source // the source of each reply in Merge
	ID      uint64         // identifies the message, and is the same in each of its deliveries
	Span    []byte         // the sender's tracing span, if any (see wire.AppMessage)
	Prefix  []byte         // if the message is a client's copy of a multicast: the multicast's prefix
	Race    uint64         // ID shared by the copies of a message sent with Raced; otherwise 0
	// Deadline is when the sender stops waiting for the reply, or zero if unknown.
	Deadline mono.Time
	// Verified is set if From has sealed the message, or has passed it to this node itself.
	Verified bool
	// Interceptable is set for a repeated message to a key's root, at a node on the way there.
	Interceptable bool
}

// A Transit is what an application decides about a message that passes through its node.
type Transit uint8

// The values of Transit.
const (
	Pass      Transit = iota
	Stop              // refuse it
	Intercept         // deliver it here if it is Interceptable, and otherwise pass it
)

// Abandoned reports that no caller awaits the reply to an Upcall any longer, although its deadline
// has not passed. The host should cancel the handler.
type Abandoned struct {
	For    Machine
	Ticket uint64
}

func (*Abandoned) delivery() {}
func (*Found) delivery()     {}
func (*Outcome) delivery()   {}
func (*Upcall) delivery()    {}
