package routing_test

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// sink is an Env that counts the messages sent, and optionally encodes them as a real host would.
type sink struct {
	rng    *rand.Rand
	now    mono.Time
	sent   int
	frame  []byte
	encode bool
	tx     uint64
}

func (s *sink) Now() mono.Time   { return s.now }
func (s *sink) Rand() *rand.Rand { return s.rng }
func (s *sink) Send(to idspace.ID, m wire.Message) {
	s.sent++
	if r, ok := m.(*wire.Routed); ok {
		s.tx = r.Tx
	}
	if s.encode {
		s.frame, _ = wire.AppendFrame(s.frame[:0], m)
	}
}
func (s *sink) SendDial(idspace.ID, wire.Message, env.Priority)        {}
func (s *sink) Post(env.Local)                                         {}
func (s *sink) Deliver(env.Delivery)                                   {}
func (s *sink) Emit(env.Event)                                         {}
func (s *sink) Sign(wire.RecordKind, []byte) (none *wire.SignedRecord) { return none }
func (s *sink) SetTimer(env.TimerKey, time.Duration)                   {}
func (s *sink) StopTimer(env.TimerKey)                                 {}

// mustHaveSent fails unless each iteration sent one acknowledgement and forwarded one envelope.
func (s *sink) mustHaveSent(b *testing.B) {
	b.Helper()
	if s.sent != 2*b.N {
		b.Fatalf("%d messages sent in %d rounds", s.sent, b.N)
	}
}

// passThrough is an upcall that never consumes a request.
type passThrough struct{}

func (passThrough) OnHop(env.Env, *wire.Routed, routing.At) routing.Verdict { return routing.Continue }
func (passThrough) OnReply(env.Env, *wire.Routed)                           {}
func (passThrough) OnLost(env.Env, *wire.Routed, wire.Refusal)              {}

func randomID(rng *rand.Rand) (id idspace.ID) {
	for i := range id {
		id[i] = byte(rng.Uint32())
	}
	return id
}

// populatedRouter returns a router whose tables are built from the given number of random nodes, a
// 1 KiB message that the router must forward, and the sender of that message.
func populatedRouter(tb testing.TB, nodes int, table *links.Table) (*routing.Router, *wire.Routed, idspace.ID) {
	tb.Helper()
	rng := rand.New(rand.NewPCG(1, 2))
	self := randomID(rng)
	tables := &surrogate.Tables{
		Space: idspace.Hex, Self: self, Phase: surrogate.Active,
		Map: neighbormap.New(idspace.Hex, self, 3), Leaves: leafset.New(self, 8),
	}
	for range nodes {
		id := randomID(rng)
		tables.Map.Insert(neighbormap.Neighbor{ID: id, RTT: time.Duration(rng.IntN(200)) * time.Millisecond})
		tables.Leaves.Insert(id)
	}
	r := routing.New(routing.Config{}.WithDefaults(), tables, table)
	r.Serve(wire.BodyKind_BODY_MESSAGE, passThrough{})
	r.OnActivated(new(sink))
	key, from := randomID(rng), randomID(rng)
	for r.Next(key).Rule == wire.Rule_RULE_ROOT {
		key = randomID(rng)
	}
	origin := randomID(rng)
	return r, &wire.Routed{
		Call: 1, Tx: 1, Key: key[:], BodyKind: wire.BodyKind_BODY_MESSAGE, Body: make([]byte, 1024),
		Path: append(origin[:], from[:]...), HopsLeft: 20, DeadlineMs: 5000,
	}, from
}

// BenchmarkForward measures forwarding a 1 KiB message through the core, including the
// acknowledgements to the previous hop and from the next hop.
func BenchmarkForward(b *testing.B) {
	r, m, from := populatedRouter(b, 10_000, links.New(links.Config{}.WithDefaults()))
	e := &sink{rng: rand.New(rand.NewPCG(1, 1))}
	next := r.Next(wire.ID(m.Key)).To
	ack := new(wire.Ack)
	b.ReportAllocs()
	for b.Loop() {
		m.Call++ // a duplicate call would not be forwarded
		r.OnRouted(e, from, m)
		ack.Tx = e.tx
		r.OnAck(e, next, ack)
	}
	e.mustHaveSent(b)
}

// BenchmarkForwardFrame is like BenchmarkForward, but includes decoding and encoding.
func BenchmarkForwardFrame(b *testing.B) {
	r, m, from := populatedRouter(b, 10_000, links.New(links.Config{}.WithDefaults()))
	e := &sink{rng: rand.New(rand.NewPCG(1, 1)), encode: true}
	next := r.Next(wire.ID(m.Key)).To
	frame, err := wire.AppendFrame(nil, m)
	if err != nil {
		b.Fatal(err)
	}
	ack := new(wire.Ack)
	b.ReportAllocs()
	for b.Loop() {
		in, err := wire.Decode(frame[2:])
		if err != nil {
			b.Fatal(err)
		}
		routed := in.(*wire.Routed)
		m.Call++
		routed.Call = m.Call // a duplicate call would not be forwarded
		r.OnRouted(e, from, routed)
		ack.Tx = e.tx
		r.OnAck(e, next, ack)
	}
	e.mustHaveSent(b)
}

// BenchmarkNear finds the near nodes of a key among 160 neighbors.
func BenchmarkNear(b *testing.B) {
	rng := rand.New(rand.NewPCG(1, 2))
	table := links.New(links.Config{}.WithDefaults())
	for range 160 {
		id := randomID(rng)
		table.Open(id)
		table.Sample(id, time.Duration(1+rng.IntN(200))*time.Millisecond)
	}
	r := routing.New(routing.Config{}.WithDefaults(), &surrogate.Tables{Space: idspace.Hex, Self: randomID(rng)}, table)
	key := randomID(rng)
	for b.Loop() {
		if len(r.Near(key)) == 0 {
			b.Fatal("no near node")
		}
	}
}

func (*sink) Conn(idspace.ID) env.Conn { return env.Conn{} }
func (*sink) Congested() bool          { return false }
