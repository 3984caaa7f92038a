package multicast_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/routing/multicast"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// overlay simulates a network of Casters in virtual time. Failure detection and repair are faked: a
// node detects a dead neighbor after 0.2 to 2 s, and refills the slot within another 0.7 s.
type overlay struct {
	rng     *rand.Rand
	now     mono.Time
	members []*member
	events  []event // sorted by time
	slow    bool    // delay one message in twenty by up to 400 ms
	outcome *env.Outcome
}

type event struct {
	at  mono.Time
	run func()
}

// member is a node of the overlay. It replies to a query with its number.
type member struct {
	*envtest.Env
	o      *overlay
	number byte
	caster *multicast.Caster
	tables *surrogate.Tables
	sent   map[idspace.ID]mono.Time // arrival time of the last message to each peer, to keep FIFO order
	got    int                      // number of deliveries to the application
	down   bool
	lost   map[idspace.ID]bool // peers that never get the multicasts in flight at the crash
}

// newOverlay returns a random overlay of count members, with perSlot neighbors in each slot.
func newOverlay(seed uint64, count, perSlot int) *overlay {
	o := &overlay{rng: rand.New(rand.NewPCG(seed, 1)), now: mono.Time(time.Second)}
	for _, n := range o.rng.Perm(27)[:count] { // 27 IDs: three digits with three values each, for large subtrees
		digits := []byte{0x1, 0x8, 0xa}
		id := idspace.ID{digits[n/9]<<4 | digits[n/3%3], digits[n%3] << 4}
		o.add(id, perSlot)
	}
	for _, m := range o.members {
		m.fill()
	}
	return o
}

// add adds a member with empty tables.
func (o *overlay) add(id idspace.ID, perSlot int) {
	m := &member{Env: envtest.New("me"), o: o, number: byte(len(o.members)), sent: map[idspace.ID]mono.Time{}, lost: map[idspace.ID]bool{}}
	m.Self = id
	m.tables = &surrogate.Tables{
		Space: idspace.Hex, Self: id, Map: neighbormap.New(idspace.Hex, id, perSlot), Leaves: leafset.New(id, 4),
	}
	cfg := multicast.Config{Self: id, Network: "test"}.WithDefaults()
	m.caster = multicast.New(cfg, multicast.Deps{Members: multicast.NoMembers{}, Tables: m.tables, Links: m, Router: m})
	o.members = append(o.members, m)
}

func (o *overlay) between(least, limit time.Duration) time.Duration {
	return least + time.Duration(o.rng.Int64N(int64(limit-least)))
}

func (o *overlay) after(d time.Duration, run func()) {
	at := o.now.Add(d)
	i, _ := slices.BinarySearchFunc(o.events, at+1, func(e event, at mono.Time) int { return int(e.at - at) })
	o.events = slices.Insert(o.events, i, event{at, run})
}

// run advances virtual time until the multicast has ended, or for at most limit.
func (o *overlay) run(limit time.Duration) {
	for end := o.now.Add(limit); o.now < end && o.outcome == nil; o.now = o.now.Add(time.Millisecond) {
		for len(o.events) > 0 && o.events[0].at <= o.now {
			e := o.events[0]
			o.events = o.events[1:]
			e.run()
		}
		for _, m := range o.members {
			if !m.down {
				m.Advance(o.now.Sub(m.Now()), func(k env.TimerKey) { m.caster.OnTimer(m, k) })
			}
		}
	}
}

// fill offers all live nodes to the member's neighbor map, in random order.
func (m *member) fill() {
	for _, i := range m.o.rng.Perm(len(m.o.members)) {
		if p := m.o.members[i]; !p.down && p != m {
			m.tables.Map.Insert(neighbormap.Neighbor{ID: p.Self, RTT: m.o.between(0, 50*time.Millisecond)})
		}
	}
}

// crash stops the member. Multicasts in flight to about a third of its peers are lost.
func (m *member) crash() {
	m.down = true
	for _, p := range m.o.members {
		m.lost[p.Self] = m.o.rng.IntN(3) == 0
		m.o.after(m.o.between(200*time.Millisecond, 2*time.Second), func() {
			if !p.down && p.tables.Map.Remove(m.Self) {
				p.caster.OnChanged(p, &env.Changed{Removed: []idspace.ID{m.Self}, Dead: []idspace.ID{m.Self}})
				m.o.after(m.o.between(0, 700*time.Millisecond), p.fill)
			}
		})
	}
}

func (m *member) Active() bool                     { return true }
func (m *member) RetryAfter(env.Env) time.Duration { return time.Second }
func (m *member) Timeout(idspace.ID) time.Duration { return 100 * time.Millisecond }
func (m *member) Rand() *rand.Rand                 { return m.o.rng }

func (m *member) Send(to idspace.ID, sent wire.Message) {
	p := m.o.members[slices.IndexFunc(m.o.members, func(p *member) bool { return p.Self == to })]
	takes := m.o.between(5*time.Millisecond, 60*time.Millisecond)
	if m.o.slow && m.o.rng.IntN(20) == 0 {
		takes += m.o.between(0, 400*time.Millisecond)
	}
	m.sent[to] = max(m.o.now.Add(takes), m.sent[to])
	m.o.after(m.sent[to].Sub(m.o.now), func() {
		if p.down {
			return
		}
		switch sent := sent.(type) {
		case *wire.Multicast:
			if !m.lost[to] {
				p.caster.OnMulticast(p, m.Self, sent)
			}
		case *wire.MulticastAck:
			p.caster.OnMulticastAck(p, m.Self, sent)
		}
	})
}

func (m *member) SendDial(to idspace.ID, sent wire.Message, _ env.Priority) {
	m.Send(to, sent)
	if slices.ContainsFunc(m.o.members, func(p *member) bool { return p.Self == to && p.down }) {
		m.o.after(time.Second, func() { m.caster.OnUnreachable(m, &env.Unreachable{Peer: to}) })
	}
}

func (m *member) Post(l env.Local) {
	if x, ok := l.(*env.Missed); ok {
		m.tables.Map.SetState(x.Peer, neighbormap.Suspect)
		if slices.ContainsFunc(m.o.members, func(p *member) bool { return p.Self == x.Peer && !p.down }) {
			m.o.after(m.o.between(50*time.Millisecond, 300*time.Millisecond), func() { m.tables.Map.SetState(x.Peer, neighbormap.Alive) })
		}
	}
}

func (m *member) Deliver(d env.Delivery) {
	switch d := d.(type) {
	case *env.Outcome:
		m.o.outcome = d
	case *env.Upcall:
		r := &env.HandlerReply{Ticket: d.Ticket, Payload: []byte{m.number}}
		if d.Merge != nil {
			r.Payload = slices.Concat(d.Merge...)
		} else {
			m.got++
		}
		m.o.after(m.o.between(time.Millisecond, 30*time.Millisecond), func() {
			if !m.down {
				m.caster.OnHandlerReply(m, r)
			}
		})
	}
}

// TestMulticastAccountsForAllNodesDespiteCrashes multicasts to all nodes, or to a prefix, while up
// to two of twenty nodes crash. Each survivor must be counted exactly once or be in a subtree
// reported as failed. The test tolerates a missed node in one run per thousand: if a node is first
// slow and then crashes, its subtree may be neither counted nor reported as failed.
func TestMulticastAccountsForAllNodesDespiteCrashes(t *testing.T) {
	t.Parallel()
	runs := sizetest.Of(500, 1500, 30_000)
	var left []string
	for seed := range uint64(runs) {
		o := newOverlay(seed, 20, 1+int(seed%3))
		deaths := int(seed / 3 % 3)
		o.slow = deaths < 2
		for _, i := range o.rng.Perm(19)[:deaths] {
			o.after(o.between(0, 300*time.Millisecond), o.members[1+i].crash)
		}
		r := &env.MulticastRequest{Call: 7, App: "poll", Prefix: o.members[o.rng.IntN(20)].Self, Digits: int(seed / 9 % 2), Question: seed/18%3 > 0}
		o.after(50*time.Millisecond, func() { o.members[0].caster.OnRequest(o.members[0], r) })
		o.run(11 * time.Second)
		if o.outcome == nil {
			t.Fatalf("seed %d: no outcome", seed)
		}
		if missed := o.unaccounted(t, r); len(missed) > 0 {
			left = append(left, fmt.Sprintf("seed %d: %v", seed, missed))
		}
		if t.Failed() {
			t.Fatalf("seed %d: %+v", seed, o.outcome)
		}
	}
	t.Logf("%d of %d runs missed a node", len(left), runs)
	if len(left) > 1+runs/1000 {
		t.Error(left)
	}
}

// unaccounted returns the live target nodes that were neither counted nor part of a failed subtree.
// It fails the test if a node was counted twice.
func (o *overlay) unaccounted(t *testing.T, r *env.MulticastRequest) (left []string) {
	answers := slices.Concat(o.outcome.Answers...)
	if r.Question && len(answers) != o.outcome.Spread.Handled {
		t.Errorf("%d replies, want %d", len(answers), o.outcome.Spread.Handled)
	}
	for _, m := range o.members {
		under := func(prefix idspace.ID, digits int) bool { return idspace.Hex.CommonPrefix(m.Self, prefix) >= digits }
		counted, failed := m.got, o.outcome.Spread.Failed > 0
		if r.Question {
			counted = bytes.Count(answers, []byte{m.number})
			failed = slices.ContainsFunc(o.outcome.Unanswered, func(u *wire.Unanswered) bool { return under(wire.ID(u.Prefix), int(u.Digits)) })
		}
		if m.got > 1 || counted > 1 {
			t.Errorf("%v received the message %d times, and was counted %d times", m.Self.Short(), m.got, counted)
		}
		if counted == 0 && !failed && !m.down && under(r.Prefix, r.Digits) {
			left = append(left, m.Self.Short())
		}
	}
	return left
}
