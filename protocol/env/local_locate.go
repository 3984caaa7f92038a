package env

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// The local messages that only package locate receives.

// LocateRequest looks up the servers of object GUID in application App. For names the requester. A
// state machine receives the result as Located, and the application receives it as an Outcome.
type LocateRequest struct {
	Call       Call
	For        Machine
	GUID       idspace.ID
	App        string
	Goal       Goal
	Limit      int           // maximum number of replicas to return
	Early      bool          // deliver a server as soon as no other can be meaningfully nearer
	Fresh      bool          // query enough roots to be sure to see any completed withdrawal
	Prompt     bool          // with Fresh: do not wait while roots move, because the caller checks again; their lists count as incomplete
	Enough     int           // for a list: the caller will probably stop after so many other servers; or 0
	Zone       string        // sort servers in this zone first
	Local      bool          // ignore servers outside Zone
	Within     time.Duration // if not 0, ignore farther servers, and ask only nodes that are as near
	Without    []idspace.ID  // servers to ignore
	Known      []Replica     // for GoalPoll: results of earlier lookups of the object; not modified
	Turn       uint          // for GoalPoll: successive turns select all roots
	ForMessage bool          // the lookup precedes a send; also return the servers' relay neighbors
	Explain    bool          // Explain and Traced are as in PublishRequest
	Traced     bool
	Deadline   mono.Time
}

// Settle is sent by membership to ask locate for an iterative lookup of this node's ring neighbors,
// starting at the nodes in By. Locate passes the nodes that it discovers back to membership.
type Settle struct{ By []idspace.ID }

// Audit is sent by publish to ask locate for a placement audit of one of this node's objects. For
// each of Salts, the audit checks whether the nodes closest to the salted key hold the pointer.
type Audit struct {
	GUID   idspace.ID
	App    string
	Salts  []int
	Sample bool // the object was picked as a spot check for all of this node's objects
	Before int  // number of earlier audits that found the pointer missing
}

func (*LocateRequest) local() {}
func (*Settle) local()        {}
func (*Audit) local()         {}
