package env

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// The local messages that only package heartbeat receives.

// LinkClosed reports that the connection to Peer was closed.
type LinkClosed struct {
	Peer idspace.ID
	// Trimmed means that a connection manager has closed it, and that both ends can do without it.
	Trimmed bool
}

// Attributes sets the attributes that this node advertises to its neighbors. Pairs holds
// alternating names and values.
type Attributes struct{ Pairs []string }

// Heard is sent by routing to heartbeat when Peer has acknowledged a routed message. RTT is the
// time that the acknowledgement took.
type Heard struct {
	Peer idspace.ID
	RTT  time.Duration
}

// Missed is sent by routing to heartbeat when Peer has not acknowledged a routed message in time.
type Missed struct{ Peer idspace.ID }

// Unheard is sent by placement to ask heartbeat to probe Peer. Peer is a neighbor that stores
// pointers for this node but has sent nothing for a long time.
type Unheard struct{ Peer idspace.ID }

// Ranked is sent by locate to heartbeat when a lookup has ranked Peer by a stale distance.
type Ranked struct{ Peer idspace.ID }

// Probe asks heartbeat to check whether Peer is alive and accepts a link for the given use.
// Heartbeat responds with a Verdict.
type Probe struct {
	Peer idspace.ID
	Use  wire.Use // the intended use of the link; USE_NONE only measures the RTT
	For  Machine  // the state machine that receives the Verdict

	Priority Priority   // of a dial for package membership; For determines that of the others
	Helper   idspace.ID // a neighbor that probably reaches Peer, for an indirect probe; or zero
}

// Use tells heartbeat that this node's use of the link to Peer has changed, for example because
// Peer has entered the leaf set.
type Use struct {
	Peer       idspace.ID
	Use        wire.Use // USE_NONE if this node no longer uses the link
	Protect    bool     // the host must not close the connection
	Unlinked   bool     // Peer has been sent an Unlink, so it no longer uses the link either
	Generation uint64   // generation of Peer's record, included in reports of Peer's death
}

// Hints is sent by membership to heartbeat when the neighbor From reports some nodes as dead.
// Heartbeat then probes those nodes.
type Hints struct {
	From idspace.ID
	Refs []byte // the nodes, as packed short references
	// Silent means that the neighbor did not report the nodes as dead, but only omitted them from its
	// leaf set. It may simply not know them.
	Silent bool
}

// Departing is sent by membership to heartbeat once this node has announced that it is leaving.
// From then on, other nodes must not add this node to their tables.
type Departing struct{}

func (*LinkClosed) local() {}
func (*Attributes) local() {}
func (*Heard) local()      {}
func (*Missed) local()     {}
func (*Unheard) local()    {}
func (*Ranked) local()     {}
func (*Probe) local()      {}
func (*Use) local()        {}
func (*Hints) local()      {}
func (*Departing) local()  {}
