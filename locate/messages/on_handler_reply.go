package messages

import (
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// OnHandlerReply sends the application's reply to the sender. A second reply to the same message,
// or one after the sender's deadline, is dropped. The host enforces the limits on its size.
func (c *Carrier) OnHandlerReply(e env.Env, m *env.HandlerReply) {
	in := c.inbound[m.Ticket]
	r := c.removeInbound(e, m.Ticket)
	if r == nil {
		e.Emit(&env.Dropped{Why: "message: late reply"})
		return
	}
	if m.Refused != wire.Refusal_REFUSAL_NONE {
		c.Router.Answer(e, r, in.seal.close(sealedRefusal, nil), m.Refused)
		return
	}
	reply := &wire.AppReply{Payload: m.Payload, Error: m.Error, Declined: m.Declined, Weighted: in.weighted}
	c.Router.Answer(e, r, in.seal.close(sealedReply, wire.Pack(reply)), wire.Refusal_REFUSAL_NONE)
}
