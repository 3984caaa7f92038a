package env

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A Choice is the caller's part in choosing the server of a message to an object. With the zero
// value, the servers are tried in the order of a lookup.
type Choice struct {
	Server   Replica       // the server to try without a lookup, if not zero
	Silence  time.Duration // time since Server last responded or was listed
	Sole     bool          // the roots know no other server
	OverSelf bool          // Server was chosen although this node serves the object
	SkipRace bool          // with Raced: begin with a lookup, because a race may lead to a bad server
	Declined []idspace.ID  // the servers whose handlers have declined the message
	Selector Selector      // chooses among the servers that lookups find; may be nil
}

// A Selector chooses the servers of one message. Its methods run on the event loop, and must not
// block.
type Selector interface {
	// Found reports the result of a lookup. complete tells whether it comes from the roots. Found
	// returns true if these servers are doing so badly that the roots should be asked for others.
	Found(servers []Replica, complete bool) (wantsMore bool)
	// Select returns the index of the server for the next attempt. untried is not empty. After a
	// decline, it returns -1 if none of them is likely to respond.
	Select(untried []Replica) int
	// Refused reports that the last attempt was not delivered.
	Refused(why wire.Refusal, byServer bool)
	// LearnWeights reports that a server without the default weight has won a race.
	LearnWeights()
}
