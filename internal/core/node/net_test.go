package node_test

import (
	"cmp"
	"container/heap"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/internal/trace"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// net is a minimal network simulator in virtual time. Every message is encoded, delayed and
// decoded. By default, messages are lost only if the receiver is down. Links are opened only by
// SendDial, which takes two round trips.
type net struct {
	t      testing.TB
	now    mono.Time
	seq    uint64
	queue  eventQueue
	rng    *rand.Rand
	hosts  []*host // in order of creation
	byID   map[idspace.ID]*host
	config func(*node.Config)
	dials  int
	loss   float64
	drops  wire.Kind     // if not 0, all frames of this kind are lost
	rate   int           // if not 0, the bytes a second at which a host receives
	replay time.Duration // if not 0, every frame is delivered again after this delay
	storm  *storm        // the message fuzzer; nil if unused

	blocked func(a, b *host) bool // reports the pairs that cannot connect; may be nil
	// A failed dial takes dialTime, and further messages share it. If that is 0, each takes 100 ms.
	dialTime time.Duration
	place    func(*host) // moves each new host; may be nil

	private bool                    // new hosts are clients and cannot be dialed
	sent    [wire.KindSlice + 1]int // bytes

	forwards  []env.Forwarded
	removedAt mono.Time // when a host last removed a pointer
}

type monoTime = mono.Time

type host struct {
	net       *net
	node      *node.Node
	id        idspace.ID
	rng       *rand.Rand
	record    *wire.SignedRecord
	timers    map[env.TimerKey]uint64
	open      map[idspace.ID]bool
	outcomes  map[env.Call]*env.Outcome
	upcalls   []*env.Upcall
	reply     func(*env.Upcall) *env.HandlerReply
	dropped   map[string]int
	down      bool
	away      bool // the host runs, but is cut off from the network
	private   bool
	stalled   mono.Time // the host is paused until this time; its inputs wait
	x, y      float64
	access    time.Duration // the one-way delay of its access link
	dialing   map[idspace.ID]bool
	delivered int
	busyUntil mono.Time // see net.rate
}

type event struct {
	at  mono.Time
	seq uint64
	do  func()
}

type eventQueue []event

func (q eventQueue) Len() int { return len(q) }
func (q eventQueue) Less(i, j int) bool {
	return q[i].at < q[j].at || (q[i].at == q[j].at && q[i].seq < q[j].seq)
}
func (q eventQueue) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *eventQueue) Push(x any)   { *q = append(*q, x.(event)) }
func (q *eventQueue) Pop() any {
	last := (*q)[len(*q)-1]
	*q = (*q)[:len(*q)-1]
	return last
}

// start is the time at which a net starts.
const start = mono.Time(time.Hour)

func newNet(t testing.TB, seed uint64) *net {
	sizetest.SuggestTrace(t)
	return &net{
		t: t, rng: rand.New(rand.NewPCG(sizetest.Shift(t, seed), 1)), now: start,
		byID: make(map[idspace.ID]*host), config: func(*node.Config) {},
	}
}

func (n *net) at(d time.Duration, do func()) {
	n.seq++
	heap.Push(&n.queue, event{at: n.now.Add(d), seq: n.seq, do: do})
}

// run advances virtual time by d.
func (n *net) run(d time.Duration) {
	end := n.now.Add(d)
	for len(n.queue) > 0 && !end.Before(n.queue[0].at) {
		e := heap.Pop(&n.queue).(event)
		n.now = e.at
		e.do()
	}
	n.now = end
}

// until runs the network until holds returns true, and fails the test if that takes longer than d.
func (n *net) until(d time.Duration, what string, holds func() bool) {
	n.t.Helper()
	for end := n.now.Add(d); !holds(); {
		if !n.now.Before(end) {
			n.t.Fatalf("%s: not within %v", what, d)
		}
		n.run(10 * time.Millisecond)
	}
}

func sealed(kind wire.RecordKind, payload []byte, signer []byte) *wire.SignedRecord {
	return &wire.SignedRecord{PublicKey: signer, PayloadType: []byte(kind), Payload: payload, Signature: make([]byte, 64)}
}

// chains holds the lease chain of each host, by host number. A chain is immutable and takes
// thousands of hashes to build, so all tests share them, and so do the hosts of a larger network.
var chains [128]*lease.Chain

func TestMain(m *testing.M) {
	debug.SetGCPercent(400) // these overlays are small, so memory is cheaper than collections
	for i := range chains {
		chains[i] = lease.New([4]uint64{uint64(i)})
	}
	os.Exit(m.Run())
}

func (n *net) add() *host {
	n.t.Helper()
	peer := fmt.Appendf(nil, "peer-%d-%d", n.rng.Uint32(), len(n.hosts))
	chain := chains[len(n.hosts)%len(chains)]
	anchor := chain.Anchor()
	payload, err := proto.Marshal(&wire.NodeRecord{Network: "test", Peer: peer, Generation: 1, Lease: anchor[:], Client: n.private, Features: uint64(wire.Features)})
	if err != nil {
		n.t.Fatal(err)
	}
	h := &host{
		private: n.private, net: n, id: idspace.Hash(peer), rng: rand.New(rand.NewPCG(n.rng.Uint64(), 2)),
		record: sealed(wire.NodeKind, payload, peer), timers: make(map[env.TimerKey]uint64),
		open: make(map[idspace.ID]bool), outcomes: make(map[env.Call]*env.Outcome),
		dropped: make(map[string]int), x: n.rng.Float64(), y: n.rng.Float64(),
		reply: func(u *env.Upcall) *env.HandlerReply {
			return &env.HandlerReply{For: u.For, Ticket: u.Ticket, Payload: u.Payload}
		},
	}
	h.dialing = make(map[idspace.ID]bool)
	if n.place != nil {
		n.place(h)
	}
	cfg := node.Config{Self: h.id, Network: "test", Record: h.record, Generation: 1, Lease: chain, Trace: h.trace()}
	n.config(&cfg)
	if h.node, err = node.New(cfg); err != nil {
		n.t.Fatal(err)
	}
	n.hosts = append(n.hosts, h)
	n.byID[h.id] = h
	h.node.Start(h)
	return h
}

func (h *host) trace() env.Trace {
	return trace.New(h.id, func() time.Duration { return h.net.now.Sub(start) })
}

// delay is the one-way delay between two hosts: 1 to about 71 ms, plus their access links.
func (n *net) delay(a, b *host) time.Duration {
	dx, dy := a.x-b.x, a.y-b.y
	return time.Millisecond + a.access + b.access + time.Duration((dx*dx+dy*dy)*float64(35*time.Millisecond))
}

// overlay grows an overlay of size nodes, which join one after another.
func (n *net) overlay(size int) {
	n.t.Helper()
	for range size {
		n.join(n.add())
	}
}

func (n *net) join(h *host) {
	n.t.Helper()
	var seeds []idspace.ID
	for _, other := range n.hosts {
		if other != h && other.node.Status(other.Now()).Ready && !other.down {
			seeds = append(seeds, other.id)
			break
		}
	}
	timeout := 30 * time.Second
	if n.place != nil { // Up to four distant surrogates fail to reach h, and each can cost it 12 s.
		timeout += time.Minute
	}
	o := h.do(timeout, func(c env.Call) env.Local { return &env.JoinRequest{Call: c, Seeds: seeds} })
	if o.Status != env.OK {
		n.t.Fatalf("join of %s: %v %s", h.id.Short(), o.Status, o.Error)
	}
}

// do makes a request and waits for its outcome.
func (h *host) do(d time.Duration, request func(env.Call) env.Local) *env.Outcome {
	h.net.t.Helper()
	call := env.Call(h.rng.Uint64())
	h.node.Local(h, request(call))
	h.net.until(d, "request", func() bool { return h.outcomes[call] != nil })
	return h.outcomes[call]
}

// all submits a request to every host simultaneously, and waits for the outcomes.
func (n *net) all(request func(env.Call, *host) env.Local) (outcomes []*env.Outcome) {
	n.t.Helper()
	calls := make(map[*host]env.Call)
	for _, h := range n.hosts {
		calls[h] = env.Call(h.rng.Uint64())
		h.node.Local(h, request(calls[h], h))
	}
	n.until(15*time.Second, "requests", func() bool {
		return !slices.ContainsFunc(n.hosts, func(h *host) bool { return h.outcomes[calls[h]] == nil })
	})
	for _, h := range n.hosts {
		outcomes = append(outcomes, h.outcomes[calls[h]])
	}
	return outcomes
}

// crash stops a host without notifying any other.
func (h *host) crash() { h.down = true }

// ---- env.World ----

func (h *host) Now() mono.Time   { return h.net.now }
func (h *host) Rand() *rand.Rand { return h.rng }

func (h *host) Send(to idspace.ID, m wire.Message) {
	h.net.storm.see(m)
	if other := h.net.byID[to]; other != nil && h.open[to] {
		h.transmit(other, m)
	}
}

func (h *host) reaches(other *host) bool {
	return !h.away && !other.away && (h.net.blocked == nil || !h.net.blocked(h, other))
}

func (h *host) transmit(other *host, m wire.Message) {
	frame, err := wire.AppendFrame(nil, m)
	if err != nil {
		h.net.t.Fatal(err)
	}
	h.net.sent[m.Kind()] += len(frame)
	if !h.reaches(other) || m.Kind() == h.net.drops || (h.net.loss > 0 && h.net.rng.Float64() < h.net.loss) {
		return
	}
	var queued time.Duration
	if rate := h.net.rate; rate > 0 {
		other.busyUntil = max(other.busyUntil, h.Now()).Add(time.Duration(len(frame)) * time.Second / time.Duration(rate))
		queued = other.busyUntil.Sub(h.Now())
	}
	h.net.at(queued+h.net.delay(h, other), func() { other.receive(h.id, frame) })
	if h.net.replay > 0 {
		h.net.at(h.net.delay(h, other)+h.net.replay, func() { other.receive(h.id, frame) })
	}
}

func (h *host) receive(from idspace.ID, frame []byte) {
	if h.down || h.later(func() { h.receive(from, frame) }) {
		return
	}
	_, prefix := readUvarint(frame)
	m, err := wire.Decode(frame[prefix:])
	if err != nil {
		h.net.t.Fatalf("decode: %v", err)
	}
	h.delivered++
	h.node.Step(h, from, m)
}

func readUvarint(b []byte) (v uint64, n int) {
	for ; b[n]&0x80 != 0; n++ {
	}
	return 0, n + 1
}

func (h *host) SendDial(to idspace.ID, m wire.Message, _ env.Priority) {
	h.net.storm.see(m)
	other := h.net.byID[to]
	if other != nil && h.open[to] {
		h.transmit(other, m)
		return
	}
	if m.Kind() != wire.KindBeacon { // don't count probes of table candidates, which dial with beacons
		h.net.dials++
	}
	if other == nil || other.down || other.private || !h.reaches(other) {
		h.failDial(to)
		return
	}
	h.net.at(4*h.net.delay(h, other), func() {
		if h.down || other.down {
			h.local(&env.Unreachable{Peer: to})
			return
		}
		if !h.open[to] {
			h.open[to], other.open[h.id] = true, true
			other.node.Step(other, h.id, &wire.Hello{Version: 1, Network: "test", Record: h.record})
			h.node.Step(h, to, &wire.Hello{Version: 1, Network: "test", Record: other.record})
			h.local(&env.LinkOpened{Peer: to, Dialed: true})
		}
		h.transmit(other, m)
	})
}

func (h *host) failDial(to idspace.ID) {
	if h.dialing[to] {
		return
	}
	h.dialing[to] = h.net.dialTime > 0
	h.net.at(cmp.Or(h.net.dialTime, 100*time.Millisecond), func() {
		delete(h.dialing, to)
		h.local(&env.Unreachable{Peer: to})
	})
}

func (h *host) local(l env.Local) {
	if !h.down && !h.later(func() { h.local(l) }) {
		h.node.Local(h, l)
	}
}

// later postpones the function do until the host's stall ends, and returns true. If the host is not
// stalled, later returns false without calling do.
func (h *host) later(do func()) bool {
	if !h.net.now.Before(h.stalled) {
		return false
	}
	h.net.at(h.stalled.Sub(h.net.now), do)
	return true
}

func (h *host) Deliver(d env.Delivery) {
	switch d := d.(type) {
	case *env.Outcome:
		h.outcomes[d.Call] = d
	case *env.Upcall:
		h.upcalls = append(h.upcalls, d)
		if r := h.reply(d); r != nil {
			h.net.at(time.Millisecond, func() { h.local(r) })
		}
	}
}

func (h *host) Emit(ev env.Event) {
	switch ev := ev.(type) {
	case *env.Dropped:
		h.dropped[ev.Why]++
	case *env.Removed:
		h.net.removedAt = h.Now()
	case *env.Routers:
		h.net.at(0, func() { h.sign(func(r *wire.NodeRecord) { r.Routers = wire.PackIDs(ev.IDs) }) })
	case *env.Forwarded:
		h.net.forwards = append(h.net.forwards, *ev)
		relayed := h.net.blocked != nil && ev.Rule == wire.Rule_RULE_RELAY
		if h.net.storm == nil && !ev.Reply && ev.Rule != wire.Rule_RULE_NONE && ev.Rule != wire.Rule_RULE_FOLLOW && ev.Rule != wire.Rule_RULE_CLIENT && !relayed && !idspace.Hex.Closer(ev.To, h.id, ev.Key) {
			h.net.t.Errorf("%s forwards %s to %s, which is no closer", h.id.Short(), ev.Key.Short(), ev.To.Short())
		}
	}
}

func (h *host) Sign(kind wire.RecordKind, payload []byte) *wire.SignedRecord {
	return sealed(kind, payload, h.record.PublicKey)
}

func (h *host) SetTimer(k env.TimerKey, d time.Duration) {
	h.net.seq++
	mine := h.net.seq
	h.timers[k] = mine
	var ring func()
	ring = func() {
		if h.timers[k] == mine && !h.down && !h.later(ring) {
			delete(h.timers, k)
			h.node.OnTimer(h, k)
		}
	}
	h.net.at(d, ring)
}

func (h *host) StopTimer(k env.TimerKey) { delete(h.timers, k) }

// ---- checks with a global view ----

func (n *net) alive() (ids []idspace.ID) {
	for _, h := range n.hosts {
		if !h.down {
			ids = append(ids, h.id)
		}
	}
	return ids
}

// walk follows next hops from h to the node that considers itself the root of key.
func (n *net) walk(h *host, key idspace.ID) (root idspace.ID, hops int) {
	for ; hops <= wire.MaxHops; hops++ {
		next := h.node.NextHop(key)
		if next.Rule == wire.Rule_RULE_ROOT {
			return h.id, hops
		}
		if next.Wait {
			return idspace.ID{}, hops
		}
		h = n.byID[next.To]
	}
	return idspace.ID{}, hops
}

// wrongRoots routes random keys from random nodes. It returns how many routes miss the true root,
// and the largest hop count.
func (n *net) wrongRoots(keys int) (wrong, mostHops int) {
	ids := n.alive()
	for range keys {
		key := idspace.Hash(fmt.Append(nil, n.rng.Uint64()))
		from := n.byID[ids[n.rng.IntN(len(ids))]]
		root, hops := n.walk(from, key)
		if root != surrogate.Root(idspace.Hex, ids, key) {
			wrong++
		}
		mostHops = max(mostHops, hops)
	}
	return wrong, mostHops
}

func (*host) Conn(idspace.ID) env.Conn { return env.Conn{} }
func (*host) Congested() bool          { return false }
