package placement_test

import (
	"bufio"
	"bytes"
	"container/heap"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/placement"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

const (
	roots   = 4
	backups = 1
	recordS = 3600
)

// failer is the subset of methods shared by *testing.T and *rapid.T.
type failer interface {
	Helper()
	Fatalf(string, ...any)
}

// chains caches lease chains across tests, because creating one costs 4096 hashes.
var chains = make(map[string]*lease.Chain)

func chainOf(name string, generation uint64) *lease.Chain {
	key := fmt.Sprint(name, generation)
	if chains[key] == nil {
		guid := idspace.Hash([]byte(key))
		chains[key] = lease.New([4]uint64{uint64(guid[0]), uint64(guid[1]), uint64(guid[2])<<8 | uint64(guid[3]), generation})
	}
	return chains[key]
}

// nodeRecord returns a signed node record that contains the lease anchor of the given generation.
func nodeRecord(name string, generation, version uint64) *wire.SignedRecord {
	anchor := chainOf(name, generation).Anchor()
	return envtest.Seal(wire.NodeKind, name, &wire.NodeRecord{
		Network: envtest.Network, Peer: []byte(name), Generation: generation, Version: version, Lease: anchor[:],
		Features: uint64(wire.Features),
	})
}

// router returns a real routing.Router. The Placer uses it only to find near nodes.
func router(tables *surrogate.Tables, links *links.Table) *routing.Router {
	return routing.New(routing.Config{}.WithDefaults(), tables, links)
}

// nodeTables holds the lower-layer state that a Placer depends on.
type nodeTables struct {
	tables *surrogate.Tables
	links  *links.Table
	store  *pointers.Store
}

func newNodeTables(space idspace.Space, self idspace.ID, limits pointers.Limits) nodeTables {
	return nodeTables{
		tables: &surrogate.Tables{Space: space, Self: self, Map: neighbormap.New(space, self, 8), Leaves: leafset.New(self, 4)},
		links:  links.New(links.Config{}.WithDefaults()),
		store:  pointers.New(self, limits),
	}
}

func (r nodeTables) deps() placement.Deps {
	return placement.Deps{Router: router(r.tables, r.links), Tables: r.tables, Links: r.links, Store: r.store, Peers: unknownPeers{}}
}

// unknownPeers has no record of any peer.
type unknownPeers struct{}

func (unknownPeers) Known(idspace.ID) wire.Stamp { return wire.Stamp{} }

// addNeighbor inserts a node into the link table, neighbor map and leaf set, or updates its RTT.
func (r nodeTables) addNeighbor(id idspace.ID, rtt time.Duration) {
	r.links.Close(id)
	r.links.Open(id).Mine = wire.Use_USE_LEAF
	r.links.Sample(id, rtt)
	if r.tables.Map.Has(id) {
		r.tables.Map.Update(id, rtt)
		return
	}
	r.tables.Map.Insert(neighbormap.Neighbor{ID: id, RTT: rtt})
	r.tables.Leaves.Insert(id)
}

func (r nodeTables) removeNeighbor(id idspace.ID) {
	r.links.Close(id)
	r.tables.Map.Remove(id)
	r.tables.Leaves.Bury(id)
}

// net is a simulated network of Placers that runs in virtual time.
type net struct {
	t           failer
	space       idspace.Space
	now         mono.Time
	rng         *rand.Rand
	queue       events
	order       uint64
	hosts       []*host
	rtts        map[[2]int]time.Duration
	cut         map[[2]int]bool
	loss        float64 // probability that a message is dropped
	duplication float64 // probability that a message is delivered twice
	sent        map[string]int
	bytes       map[string]int // bytes sent, by message kind
	total       int
	names       envtest.Names
	limits      pointers.Limits
	window      int
	skipChecks  bool // skip the invariant checks after each step, for speed
	trace       func(string, ...any)
	conn        env.Conn                // of all links
	drops       func(wire.Message) bool // may be nil
}

type event struct {
	at    mono.Time
	order uint64
	do    func()
}

type events []event

func (q events) Len() int { return len(q) }
func (q events) Less(i, j int) bool {
	return q[i].at < q[j].at || (q[i].at == q[j].at && q[i].order < q[j].order)
}
func (q events) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *events) Push(x any)   { *q = append(*q, x.(event)) }
func (q *events) Pop() any {
	old := *q
	last := old[len(old)-1]
	*q = old[:len(old)-1]
	return last
}

func newNet(t failer, space idspace.Space, seed uint64) *net {
	return &net{
		t: t, space: space, now: mono.Time(time.Second), rng: rand.New(rand.NewPCG(seed, 7)),
		rtts: make(map[[2]int]time.Duration), cut: make(map[[2]int]bool), sent: make(map[string]int), bytes: make(map[string]int), names: make(envtest.Names),
		trace: func(string, ...any) {},
	}
}

func (n *net) after(d time.Duration, do func()) {
	n.order++
	heap.Push(&n.queue, event{n.now.Add(d), n.order, do})
}

// run advances virtual time by d and runs the events that become due.
func (n *net) run(d time.Duration) {
	end := n.now.Add(d)
	for len(n.queue) > 0 && n.queue[0].at <= end {
		e := heap.Pop(&n.queue).(event)
		n.now = e.at
		e.do()
	}
	n.now = end
}

// host is a node of the simulated network. It implements env.Env and placement.Publisher.
type host struct {
	nodeTables
	net              *net
	number           int
	name             string
	id               idspace.ID
	generation       uint64
	dead             bool
	died             mono.Time
	placer           *placement.Placer
	timers           map[env.TimerKey]uint64
	stamp            uint64
	checkedChanges   uint64 // store.Changes() at the last invariant check
	pendingHandOvers map[idspace.ID]int
	settled          []idspace.ID // objects for which env.Settled was posted
	served           map[pointers.Key]*servedObject
	counter          uint64
	results          map[uint64]*batchResult // by batch ID
	batches          []*servedBatch          // the batches that this host has published
	rng              *rand.Rand
}

// servedObject describes the latest record that a host has signed for an object.
type servedObject struct {
	sequence  pointers.Sequence
	withdrawn bool
}

// servedBatch is a batch that a host has published.
type servedBatch struct {
	record  *wire.BatchRecord // the newest header
	objects []pointers.Key
}

var _ env.Env = (*host)(nil)

// add starts a node without inserting it into the other nodes' tables.
func (n *net) add(name string, generation uint64) *host {
	h := &host{net: n, number: len(n.hosts), name: name, id: n.space.Truncate(n.names.ID(name)), generation: generation}
	n.names.SetName(h.id, name)
	h.nodeTables = newNodeTables(n.space, h.id, n.limits)
	h.timers, h.pendingHandOvers, h.served = make(map[env.TimerKey]uint64), make(map[idspace.ID]int), make(map[pointers.Key]*servedObject)
	h.rng = rand.New(rand.NewPCG(uint64(h.number), generation))
	cfg := placement.Config{
		Space: n.space, Self: h.id, Network: envtest.Network, Record: nodeRecord(name, generation, 1), Lease: chainOf(name, generation), Window: n.window,
	}
	h.results = make(map[uint64]*batchResult)
	h.placer = placement.New(cfg, h.deps())
	h.placer.SetPublisher(h)
	n.hosts = append(n.hosts, h)
	return h
}

func (n *net) host(id idspace.ID) *host {
	for _, h := range n.hosts {
		if h.id == id && !h.dead {
			return h
		}
	}
	return nil
}

func (n *net) living() (all []*host) {
	for _, h := range n.hosts {
		if !h.dead {
			all = append(all, h)
		}
	}
	return all
}

func pair(a, b *host) [2]int { return [2]int{min(a.number, b.number), max(a.number, b.number)} }

// setRTT changes the round-trip time between two nodes. Both see the new value immediately.
func (n *net) setRTT(a, b *host, rtt time.Duration) {
	n.rtts[pair(a, b)] = rtt
	for _, x := range [][2]*host{{a, b}, {b, a}} {
		if x[0].tables.Map.Has(x[1].id) {
			x[0].addNeighbor(x[1].id, rtt)
			x[0].step(func() { x[0].placer.OnChanged(x[0], &env.Changed{}) })
		}
	}
}

// connect adds o to the tables of h.
func (n *net) connect(h, o *host) {
	if h.dead || o.dead || h == o || h.tables.Map.Has(o.id) {
		return
	}
	h.addNeighbor(o.id, n.rtts[pair(h, o)])
	h.step(func() { h.placer.OnChanged(h, &env.Changed{Added: []idspace.ID{o.id}}) })
}

// declareDead makes h remove o from its tables as dead, whether or not o is alive.
func (n *net) declareDead(h, o *host) {
	if h.dead || !h.tables.Map.Has(o.id) {
		return
	}
	h.removeNeighbor(o.id)
	ids := []idspace.ID{o.id}
	h.step(func() { h.placer.OnChanged(h, &env.Changed{Removed: ids, Dead: ids}) })
}

// step runs an action on a live host, and checks the invariants if the host's store has changed.
func (h *host) step(do func()) {
	if h.dead {
		return
	}
	do()
	if changes := h.store.Changes(); changes != h.checkedChanges && !h.net.skipChecks {
		h.checkedChanges = changes
		if err := errors.Join(h.store.Check(), h.placer.CheckHolders(), h.placer.CheckAcks()); err != nil {
			h.net.t.Fatalf("%s: %v", h.name, err)
		}
	}
}

func (h *host) Now() mono.Time                                  { return h.net.now }
func (h *host) Rand() *rand.Rand                                { return h.rng }
func (h *host) SendDial(idspace.ID, wire.Message, env.Priority) { h.net.t.Fatalf("%s dials", h.name) }
func (h *host) Deliver(d env.Delivery)                          { h.net.t.Fatalf("%s delivers %T", h.name, d) }
func (h *host) StopTimer(k env.TimerKey)                        { delete(h.timers, k) }
func (h *host) SetTimer(k env.TimerKey, d time.Duration) {
	h.stamp++
	stamp := h.stamp
	h.timers[k] = stamp
	h.net.after(d, func() {
		if h.timers[k] == stamp {
			delete(h.timers, k)
			h.step(func() { h.placer.OnTimer(h, k) })
		}
	})
}

func (h *host) Emit(ev env.Event) {
	switch ev := ev.(type) {
	case *env.Stored:
		h.net.trace("%v %s stored %s of %s", h.net.now, h.name, h.net.names.Of(ev.GUID), h.net.names.Of(ev.Server))
	case *env.Removed:
		h.net.trace("%v %s removed %s of %s: %s", h.net.now, h.name, h.net.names.Of(ev.GUID), h.net.names.Of(ev.Server), ev.Why)
	case *env.Dropped:
		h.net.trace("%v %s dropped from %s: %s", h.net.now, h.name, h.net.names.Of(ev.Peer), ev.Why)
	}
}

func (h *host) Sign(kind wire.RecordKind, payload []byte) *wire.SignedRecord {
	return &wire.SignedRecord{PublicKey: []byte(h.name), PayloadType: []byte(kind), Payload: payload, Signature: make([]byte, 64)}
}

func (h *host) Post(l env.Local) {
	if p, ok := l.(*env.Probe); ok {
		h.probe(p.Peer)
		return
	}
	if s, ok := l.(*env.Settled); ok {
		h.settled = append(h.settled, s.GUID)
		return
	}
	if _, ok := l.(*env.Unheard); ok {
		return // a request for a liveness check; this network has no heartbeats
	}
	m, ok := l.(*env.HandedOver)
	if !ok {
		h.net.t.Fatalf("%s posts %T", h.name, l)
	}
	h.pendingHandOvers[m.To]--
	if h.pendingHandOvers[m.To] < 0 {
		h.net.t.Fatalf("%s posted more HandedOver events for %s than were requested", h.name, h.net.names.Of(m.To))
	}
}

// probe simulates a liveness probe by package heartbeat, and delivers the result to the Placer.
func (h *host) probe(id idspace.ID) {
	o := h.net.host(id)
	alive := o != nil && !h.net.cut[pair(h, o)]
	took := 4 * time.Second
	if alive {
		took = h.net.rtts[pair(h, o)]
	}
	h.net.after(took, func() {
		if l := h.links.Link(id); alive && l != nil {
			l.Heard = h.net.now
		}
		h.step(func() { h.placer.OnVerdict(h, &env.Verdict{Peer: id, For: env.Placement, Alive: alive}) })
	})
}

// Send encodes m as a frame and transmits it over the simulated network.
func (h *host) Send(to idspace.ID, m wire.Message) {
	n := h.net
	frame, err := wire.AppendFrame(nil, m)
	if err != nil {
		n.t.Fatalf("%s sends %v: %v", h.name, m.Kind(), err)
	}
	n.sent[m.Kind().String()]++
	n.bytes[m.Kind().String()] += len(frame)
	n.total++
	if n.total > 50_000 {
		n.t.Fatalf("message loop after %d messages: %s → %s: %s", n.total, h.name, n.names.Of(to), formatMessage(n.names, m))
	}
	n.sent["to "+h.name+" "+n.names.Of(to)]++
	if *tracing {
		n.trace("%v %s → %s: %s", n.now, h.name, n.names.Of(to), formatMessage(n.names, m))
	}
	if n.drops == nil || !n.drops(m) {
		n.transmit(h, to, func(o *host) { o.receive(n.t, h.id, frame) })
	}
}

// transmit runs do on the destination host after the link delay, subject to loss, duplication and
// partitions.
func (n *net) transmit(h *host, to idspace.ID, do func(*host)) {
	times := 1
	if n.rng.Float64() < n.duplication {
		times = 2
	}
	for range times {
		if n.rng.Float64() < n.loss {
			continue
		}
		o := n.host(to)
		if o == nil {
			return
		}
		delay := n.rtts[pair(h, o)] / 2
		if n.loss > 0 {
			delay += time.Duration(n.rng.Int64N(int64(200 * time.Millisecond)))
		}
		n.after(delay, func() {
			if !n.cut[pair(h, o)] && !o.dead {
				o.step(func() { do(o) })
			}
		})
	}
}

func (h *host) receive(t failer, from idspace.ID, frame []byte) {
	m := decodeFrame(frame)
	if m == nil {
		t.Fatalf("%s cannot decode a frame", h.name)
	}
	dispatch(h.placer, h, from, m)
}

// decodeFrame returns the message in frame, or nil if the frame is invalid.
func decodeFrame(frame []byte) wire.Message {
	packed, err := wire.ReadFrame(bufio.NewReader(bytes.NewReader(frame)), nil)
	if err != nil {
		return nil
	}
	m, err := wire.Decode(packed)
	if err != nil {
		return nil
	}
	return m
}

// dispatch delivers a message to a Placer as package node does, and runs all resulting chunks.
func dispatch(k *placement.Placer, e env.Env, from idspace.ID, m wire.Message) {
	switch m := m.(type) {
	case *wire.Refresh:
		k.OnRefresh(e, from, m)
	case *wire.RefreshReply:
		k.OnRefreshReply(e, from, m)
	case *wire.Listing:
		k.OnListing(e, from, m)
	case *wire.Wanted:
		k.OnWanted(e, from, m)
	case *wire.Deposit:
		k.OnDeposit(e, from, m)
	case *wire.Placed:
		k.OnPlaced(e, from, m)
	}
	for k.Unfinished(from) {
		k.Continue(e, from)
	}
}

// publish signs a record for one object and routes it toward each of the object's roots.
func (h *host) publish(object string, withdrawn bool) {
	key := pointers.Key{GUID: h.net.names.ID(object), App: "app"}
	h.counter++
	s := &servedObject{pointers.Sequence{Generation: h.generation, Counter: h.counter}, withdrawn}
	h.served[key] = s
	h.net.trace("%v %s publishes %s %v withdrawn=%v", h.net.now, h.name, object, s.sequence, withdrawn)
	signed := envtest.Pointer(h.name, &wire.BatchRecord{
		Guid: key.GUID[:], App: key.App, Server: h.id[:], Generation: h.generation, Counter: h.counter, Withdrawn: withdrawn, TtlS: recordS,
		Token: h.placer.Pulse(h.net.now).Index,
	})
	for salt := range roots {
		h.step(func() {
			h.arrive(&wire.Publish{
				Pointer: signed, Server: nodeRecord(h.name, h.generation, 1), Salt: uint32(salt), Roots: roots, LeftS: recordS,
				Pulse: h.placer.Pulse(h.net.now),
			}, h.id, 0)
		})
	}
}

// publishBatch publishes several objects under one header.
func (h *host) publishBatch(objects []string, withdrawn bool) {
	h.counter++
	var guids []idspace.ID
	for _, object := range objects {
		guids = append(guids, h.net.names.ID(object))
		h.served[pointers.Key{GUID: h.net.names.ID(object), App: "app"}] = &servedObject{pointers.Sequence{Generation: h.generation, Counter: h.counter}, withdrawn}
	}
	h.net.trace("%v %s publishes %v as a batch withdrawn=%v", h.net.now, h.name, objects, withdrawn)
	part, err := batch.Build(h.net.space, guids, roots)
	if err != nil {
		h.net.t.Fatalf("%v", err)
	}
	rec := &wire.BatchRecord{
		App: "app", Server: h.id[:], Generation: h.generation, Counter: h.counter, Withdrawn: withdrawn, TtlS: recordS,
		Token: h.placer.Pulse(h.net.now).Index,
	}
	part.Commit(rec)
	b := &servedBatch{record: rec}
	for _, guid := range guids {
		b.objects = append(b.objects, pointers.Key{GUID: guid, App: "app"})
	}
	h.batches = append(h.batches, b)
	h.results[h.counter] = &batchResult{objects: len(guids), rootsOf: make(map[idspace.ID]int)}
	h.step(func() {
		h.placer.Serve(h, h.counter, envtest.Pointer(h.name, rec), part, h.net.now.Add(10*time.Second))
	})
}

// renewBatch re-signs the header of b, which renews all objects that are still in the batch.
func (h *host) renewBatch(b *servedBatch) {
	if b.record.Withdrawn {
		return
	}
	rec := proto.CloneOf(b.record)
	rec.SinceGeneration, rec.SinceCounter = b.record.Since()
	rec.Counter, rec.Token = h.counter+1, h.placer.Pulse(h.net.now).Index
	h.step(func() {
		if !h.placer.Renew(h, envtest.Pointer(h.name, rec), rec) {
			return
		}
		h.net.trace("%v %s renews %d objects", h.net.now, h.name, len(b.objects))
		h.counter, b.record = rec.Counter, rec
	})
}

// batchResult tallies the outcomes that the Placer has reported for a batch.
type batchResult struct {
	objects, placed, missing int
	rootsOf                  map[idspace.ID]int // number of roots that have acknowledged each object
}

func (h *host) OnSought(env.Env, pointers.Key) {}

func (h *host) OnPlaced(_ env.Env, batch uint64, guid idspace.ID, placed bool) {
	if v := h.results[batch]; placed {
		v.placed++
		v.rootsOf[guid]++
	} else {
		v.missing++
	}
}

// arrive simulates one hop of a routed publish request: it stores the pointer and forwards the
// request.
func (h *host) arrive(m *wire.Publish, from idspace.ID, spent time.Duration) {
	rec, err := m.Pointer.Pointer()
	if err != nil {
		h.net.t.Fatalf("%v", err)
	}
	hop := h.tables.Course(h.net.space.Salted(wire.ID(rec.Guid), int(m.Salt), roots))
	result, err := h.placer.Arrive(h, placement.Arrival{Publish: m, From: from, Next: hop.To, Latency: spent})
	if err != nil || result.Kind == pointers.Older || hop.To == h.id {
		return
	}
	h.net.transmit(h, hop.To, func(o *host) { o.arrive(m, h.id, spent+h.net.rtts[pair(h, o)]/2) })
}

func (h *host) Conn(idspace.ID) env.Conn { return h.net.conn }
func (*host) Congested() bool            { return false }
