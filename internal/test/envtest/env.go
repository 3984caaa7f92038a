package envtest

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Env is a fake env.Env for one state machine. It has virtual time, and logs every action.
type Env struct {
	Names
	Self idspace.ID

	now    mono.Time
	rng    *rand.Rand
	timers []timer // sorted by due time, then by the order in which they were set
	ended  map[env.Call]int
	lines  []string
	calls  map[string]string // stable names for random call numbers

	// Connected makes Conn report an open connection to every node.
	Connected bool
}

type timer struct {
	at  mono.Time
	key env.TimerKey
}

var _ env.Env = (*Env)(nil)

// New returns an Env for the node with the given name. Its clock starts at one second.
func New(self string) *Env {
	e := &Env{Names: make(Names), ended: make(map[env.Call]int), calls: make(map[string]string), now: mono.Time(time.Second), rng: rand.New(rand.NewPCG(1, 2))}
	e.Self = e.ID(self)
	return e
}

// Names maps IDs to readable names for test output.
type Names map[idspace.ID]string

// ID returns the ID for name, which is its hash, and registers the name. "-" and "" yield the zero
// ID.
func (n Names) ID(name string) idspace.ID {
	if name == "" || name == "-" {
		return idspace.ID{}
	}
	id := idspace.Hash([]byte(name))
	n[id] = name
	return id
}

// SetName registers name as the name of id.
func (n Names) SetName(id idspace.ID, name string) { n[id] = name }

// Of returns the name of id, or its leading digits if it has no name.
func (n Names) Of(id idspace.ID) string {
	if id.IsZero() {
		return "-"
	}
	if name, ok := n[id]; ok {
		return name
	}
	return id.Short()
}

// List returns the names of IDs, separated by commas.
func (n Names) List(ids []idspace.ID) string {
	var names []string
	for _, id := range ids {
		names = append(names, n.Of(id))
	}
	return strings.Join(names, ",")
}

// randomCall matches a randomly generated call number. The numbers written in tests are shorter.
var randomCall = regexp.MustCompile(`\b\d{16,20}\b`)

// Line logs one line of output. It replaces random call numbers with call1, call2 and so on, so
// that an additional random draw does not change the expected output of every test.
func (e *Env) Line(format string, args ...any) {
	line := randomCall.ReplaceAllStringFunc(fmt.Sprintf(format, args...), func(number string) string {
		if e.calls[number] == "" {
			e.calls[number] = fmt.Sprintf("call%d", len(e.calls)+1)
		}
		return e.calls[number]
	})
	e.lines = append(e.lines, line)
}

// Drain returns and clears the logged output.
func (e *Env) Drain() string {
	var b strings.Builder
	for _, line := range e.lines {
		b.WriteString(line + "\n")
	}
	e.lines = nil
	return b.String()
}

// Now implements env.World.
func (e *Env) Now() mono.Time { return e.now }

// Rand implements env.World.
func (e *Env) Rand() *rand.Rand { return e.rng }

// Send implements env.World.
func (e *Env) Send(to idspace.ID, m wire.Message) { e.Line("send %s: %s", e.Of(to), wire.Describe(m)) }

// SendDial implements env.World.
func (e *Env) SendDial(to idspace.ID, m wire.Message, _ env.Priority) {
	e.Line("dial %s: %s", e.Of(to), wire.Describe(m))
}

// Conn implements env.World.
func (e *Env) Conn(idspace.ID) env.Conn {
	if e.Connected {
		return env.Conn{State: env.Open}
	}
	return env.Conn{}
}

// Congested implements env.World.
func (e *Env) Congested() bool { return false }

// Post implements env.Env.
func (e *Env) Post(m env.Local) { e.Line("post %s", e.describeLocal(m)) }

// Deliver implements env.World.
func (e *Env) Deliver(d env.Delivery) {
	if o, ok := d.(*env.Outcome); ok {
		e.ended[o.Call]++
	}
	e.Line("deliver %s", e.describeDelivery(d))
}

// Ended returns the number of outcomes delivered for call.
func (e *Env) Ended(call env.Call) int { return e.ended[call] }

// Emit implements env.World.
func (e *Env) Emit(ev env.Event) { e.Line("event %s", e.describeEvent(ev)) }

// Sign implements env.World. It uses the node's name as the public key, and an all-zero signature.
func (e *Env) Sign(kind wire.RecordKind, payload []byte) *wire.SignedRecord {
	return &wire.SignedRecord{
		PublicKey: []byte(e.Of(e.Self)), PayloadType: []byte(kind), Payload: payload, Signature: make([]byte, 64),
	}
}

// SetTimer implements env.World.
func (e *Env) SetTimer(k env.TimerKey, d time.Duration) {
	e.StopTimer(k)
	at := e.now.Add(d)
	i := len(e.timers)
	for i > 0 && at.Before(e.timers[i-1].at) {
		i--
	}
	e.timers = slices.Insert(e.timers, i, timer{at, k})
}

// StopTimer implements env.World.
func (e *Env) StopTimer(k env.TimerKey) {
	e.timers = slices.DeleteFunc(e.timers, func(t timer) bool { return t.key == k })
}

// Timers returns how many timers are set.
func (e *Env) Timers() int { return len(e.timers) }

// Pass advances the clock without firing timers, as if the state machine were stalled.
func (e *Env) Pass(d time.Duration) { e.now = e.now.Add(d) }

// Advance advances the clock by d. It calls fire for each timer that expires, with the clock set to
// that timer's due time.
func (e *Env) Advance(d time.Duration, fire func(env.TimerKey)) {
	end := e.now.Add(d)
	for len(e.timers) > 0 && !end.Before(e.timers[0].at) {
		t := e.timers[0]
		e.timers = e.timers[1:]
		e.now = max(e.now, t.at)
		fire(t.key)
	}
	e.now = end
}
