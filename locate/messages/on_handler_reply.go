package messages

import (
	"fmt"
	"strings"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// OnHandlerReply sends the application's reply to the sender. A second reply to the same message,
// or one after the sender's deadline, is dropped.
func (c *Carrier) OnHandlerReply(e env.Env, m *env.HandlerReply) {
	sealed := c.inbound[m.Ticket].seal
	r := c.removeInbound(e, m.Ticket)
	if r == nil {
		e.Emit(&env.Dropped{Why: "message: late reply"})
		return
	}
	if m.Refused != wire.Refusal_REFUSAL_NONE {
		c.Router.Answer(e, r, sealed.close(sealedRefusal, nil), m.Refused)
		return
	}
	reply := &wire.AppReply{Payload: m.Payload, Error: errorText(m.Error), Declined: m.Declined}
	if len(reply.Payload) > wire.MaxPayload {
		// Reply with an error, because a refusal would imply that the message was not delivered.
		reply.Error = fmt.Sprintf("reply of %d bytes, at most %d allowed", len(reply.Payload), wire.MaxPayload)
		reply.Payload = nil
	}
	c.Router.Answer(e, r, sealed.close(sealedReply, wire.Pack(reply)), wire.Refusal_REFUSAL_NONE)
}

// errorText truncates an error message to wire.MaxError bytes of valid UTF-8.
func errorText(s string) string {
	return strings.ToValidUTF8(s[:min(len(s), wire.MaxError)], "")
}
