package p2p

import (
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Tamper makes a node lie, in tests.
type Tamper interface {
	// Hear returns what the node gets instead of a message, nil for nothing, and what it answers.
	Hear(self, from idspace.ID, m wire.Message) (rest wire.Message, answers []wire.Message)
	// Say returns what the node sends instead of a message, nil for nothing.
	Say(self, to idspace.ID, m wire.Message) wire.Message
}

// tampered is a machine that lies.
type tampered struct {
	machine
	tamper Tamper
	self   idspace.ID
}

func (t *tampered) Start(w env.World) { t.machine.Start(liar{w, t}) }

func (t *tampered) Step(w env.World, from idspace.ID, m wire.Message) {
	rest, answers := t.tamper.Hear(t.self, from, m)
	for _, a := range answers {
		w.Send(from, a)
	}
	if rest != nil {
		t.machine.Step(liar{w, t}, from, rest)
	}
}

func (t *tampered) Local(w env.World, l env.Local)      { t.machine.Local(liar{w, t}, l) }
func (t *tampered) OnTimer(w env.World, k env.TimerKey) { t.machine.OnTimer(liar{w, t}, k) }

// liar is the world of a machine that lies.
type liar struct {
	env.World
	*tampered
}

func (l liar) Send(to idspace.ID, m wire.Message) {
	if m = l.tamper.Say(l.self, to, m); m != nil {
		l.World.Send(to, m)
	}
}

func (l liar) SendDial(to idspace.ID, m wire.Message) {
	if m = l.tamper.Say(l.self, to, m); m != nil {
		l.World.SendDial(to, m)
	}
}
