package p2p

import (
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Tamper intercepts a node's messages, so that tests can simulate a malicious node.
type Tamper interface {
	// Hear intercepts an incoming message. It returns the message to process instead, or nil to drop
	// it, and any replies to send.
	Hear(self, from idspace.ID, m wire.Message) (rest wire.Message, answers []wire.Message)
	// Say intercepts an outgoing message. It returns the message to send instead, or nil to drop it.
	Say(self, to idspace.ID, m wire.Message) wire.Message
}

// tamperedMachine wraps a state machine and passes its messages through a Tamper.
type tamperedMachine struct {
	machine
	tamper Tamper
	self   idspace.ID
}

func (t *tamperedMachine) Start(w env.World) { t.machine.Start(tamperedWorld{w, t}) }

func (t *tamperedMachine) Step(w env.World, from idspace.ID, m wire.Message) {
	rest, answers := t.tamper.Hear(t.self, from, m)
	for _, a := range answers {
		w.Send(from, a)
	}
	if rest != nil {
		t.machine.Step(tamperedWorld{w, t}, from, rest)
	}
}

func (t *tamperedMachine) Local(w env.World, l env.Local) { t.machine.Local(tamperedWorld{w, t}, l) }
func (t *tamperedMachine) OnTimer(w env.World, k env.TimerKey) {
	t.machine.OnTimer(tamperedWorld{w, t}, k)
}

// tamperedWorld is the env.World of a tamperedMachine. It intercepts outgoing messages.
type tamperedWorld struct {
	env.World
	*tamperedMachine
}

func (l tamperedWorld) Send(to idspace.ID, m wire.Message) {
	m = l.tamper.Say(l.self, to, m)
	if m != nil {
		l.World.Send(to, m)
	}
}

func (l tamperedWorld) SendDial(to idspace.ID, m wire.Message, p env.Priority) {
	m = l.tamper.Say(l.self, to, m)
	if m != nil {
		l.World.SendDial(to, m, p)
	}
}
