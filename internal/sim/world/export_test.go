package world

import (
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// SendRaw sends m from one host to another, bypassing the sender's node.
func SendRaw(from, to *Host, m wire.Message) {
	from.out = append(from.out, outgoing{from.conns.Find(to.id), m})
	from.flush()
}
