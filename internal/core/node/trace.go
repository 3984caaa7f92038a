package node

import (
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// tracedWorld traces the effects of a step.
type tracedWorld struct {
	env.World
	trace env.Trace
}

func (w tracedWorld) Send(to idspace.ID, m wire.Message) {
	w.trace("->", to, m)
	w.World.Send(to, m)
}

func (w tracedWorld) SendDial(to idspace.ID, m wire.Message, p env.Priority) {
	w.trace("=>", to, m)
	w.World.SendDial(to, m, p)
}

func (w tracedWorld) Deliver(d env.Delivery) {
	w.trace("deliver", idspace.ID{}, d)
	w.World.Deliver(d)
}

func (w tracedWorld) Emit(ev env.Event) {
	w.trace("event", idspace.ID{}, ev)
	w.World.Emit(ev)
}
