package routing

import (
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Verdict is an Upcall's decision about a request.
type Verdict uint8

// The decisions that Upcall.OnHop can return.
const (
	Continue Verdict = iota // forward the request; at the root, refuse it as unserved
	Consumed                // the upcall replies to the request, now or later
)

// At describes a request's position on its route when Upcall.OnHop is called.
type At struct {
	Root bool          // this node is the root of the key, according to its tables
	Soon bool          // this node is still joining, and will be the root once it is a member
	Next surrogate.Hop // the next hop if the verdict is Continue
	From idspace.ID    // the previous hop; this node if the request originates here
	Note *wire.HopNote // this node's entry in the route trace; nil unless Explain is set
	Body *[]byte       // the upcall may set *Body to replace the body of the forwarded request
}

// Upcall is implemented by the state machine that serves one kind of request body. It combines the
// forward and deliver upcalls of the Common API (JSAC §IV-B).
type Upcall interface {
	// OnHop is called at every node on a request's route, including the first and the last, before the
	// request is forwarded. It must not modify r.
	OnHop(e env.Env, r *wire.Routed, at At) Verdict
	// OnReply handles the reply to a call that originated at this node.
	OnReply(e env.Env, r *wire.Routed)
	// OnLost reports that a call that originated at this node could not be forwarded.
	OnLost(e env.Env, r *wire.Routed, why wire.Refusal)
}

// appNamer is an Upcall that knows the application of the requests that it originates.
type appNamer interface {
	AppOf(call uint64) string
}

// upcallTable holds the Upcall for each kind of body.
type upcallTable [wire.BodyKind_BODY_SELF_PROBE + 1]Upcall

// of returns the Upcall for k, which may come from a peer, or nil.
func (t *upcallTable) of(k wire.BodyKind) Upcall {
	if k <= 0 || int(k) >= len(t) {
		return nil
	}
	return t[k]
}

// appOf returns the application of a request that originates here, or "" if it has none.
func (t *upcallTable) appOf(m *wire.Routed) string {
	if u, ok := t.of(m.BodyKind).(appNamer); ok {
		return u.AppOf(m.Call)
	}
	return ""
}

// refuseUnsent tells the state machine that originated m that it was refused as busy, and
// never sent.
func (t *upcallTable) refuseUnsent(e env.Env, m *wire.Routed) {
	t[m.BodyKind].OnLost(e, m, wire.Refusal_REFUSAL_BUSY)
}
