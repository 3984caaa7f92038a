package env

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// The local messages that only package messages receives.

// MeasureRequest probes a server that a lookup has found. Its Outcome has the RTT, or the status
// NoRoute if the server does not respond.
type MeasureRequest struct {
	Call     Call
	Server   idspace.ID
	Optional bool // end with the status Busy instead of exceeding the budget for dials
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
	Private  bool   // with Object or Exact: only the destination may read the message and its reply
	Repeat   bool   // resend until a reply arrives; the message may be delivered more than once
	Raced    bool   // send a copy towards each root of the object; several servers may receive it
	Routers  []byte // if the node Key is a client: the packed IDs of its routers
	Span     []byte // the caller's tracing span, if any (see wire.AppMessage)
	Choice   Choice // for an object
	Zone     string // for an object: as in LocateRequest
	Local    bool
	Within   time.Duration
	Prefix   []byte // if the message is a client's copy of a multicast: the multicast's prefix
	Deadline mono.Time
	Grace    time.Duration // how long after Deadline a message that is in flight may get its reply
}

// Located is the result of a LocateRequest made by a state machine.
type Located struct {
	Call      Call
	Status    Status
	Replicas  []Replica
	Ways      []Way  // route traces, as in Outcome
	Silent    Silent // the object's last server, if it is unresponsive
	Error     string // as in Outcome
	Lasting   bool   // as in Outcome
	Iterative bool   // routed queries were lost or not trusted; an iterative lookup was used
}

func (*MeasureRequest) local() {}
func (*SendRequest) local()    {}
func (*Located) local()        {}
