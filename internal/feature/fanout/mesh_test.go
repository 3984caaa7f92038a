package fanout

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/ipfs/go-datastore"
	dssync "github.com/ipfs/go-datastore/sync"
	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// meshLatency is the one-way delay between two members of a mesh.
const meshLatency = 5 * time.Millisecond

// A mesh is a few Services that all serve every topic. It has no overlay, so idle time is free.
type mesh struct {
	t       *testing.T
	members []*member
	tasks   sync.WaitGroup

	mu     sync.Mutex
	clock  int // counts the beginnings and ends of calls
	calls  []*meshCall
	feeds  map[feedKey]*feed
	active int // calls and handlers
}

// A meshCall is a call of Send. Its index is the payload.
type meshCall struct {
	from, topic     int
	began, returned int // by mesh.clock
	// then runs in each handler of the message.
	then func(ctx context.Context, at *member)
}

type feedKey struct{ from, to, topic int }

// A feed is what one subscriber has got from one stream.
type feed struct {
	got     []*meshCall
	missed  int
	running bool
}

type member struct {
	Node
	mesh  *mesh
	index int
	cfg   Config
	doubt absence.Doubt // of the roots that it asks

	// mesh.mu guards the rest.
	service  *Service
	handlers map[string]overlay.Handler
	cutOff   bool
}

// newMesh must be called in a bubble. All members have a datastore.
func newMesh(t *testing.T, size int) *mesh {
	w := &mesh{t: t, feeds: map[feedKey]*feed{}}
	for i := range size {
		key, _, _ := crypto.GenerateEd25519Key(nil)
		p, _ := peer.IDFromPrivateKey(key)
		m := &member{mesh: w, index: i, cfg: Config{
			Self: overlay.IDOf(p), Key: key, Neighbors: func() []idspace.ID { return nil }, Prefix: "inbox",
			Datastore: dssync.MutexWrap(datastore.NewMapDatastore()), RepairTime: 10 * time.Second, RepairBytes: 1 << 20,
		}}
		w.members = append(w.members, m)
		m.start()
	}
	t.Cleanup(func() {
		for _, m := range w.members {
			m.service.Stop()
		}
		w.tasks.Wait()
	})
	time.Sleep(2 * transitMargin) // bubble: the calling test's
	return w
}

func (w *mesh) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (m *member) start() {
	s, err := Open(m.mesh.t.Context(), m, m.cfg)
	if err != nil {
		m.mesh.t.Fatal(err)
	}
	m.mesh.locked(func() { m.service, m.handlers = s, map[string]overlay.Handler{} })
	s.Start()
}

func (m *member) setCutOff(cutOff bool) { m.mesh.locked(func() { m.cutOff = cutOff }) }

func (m *member) Handle(app string, h overlay.Handler) { m.mesh.locked(func() { m.handlers[app] = h }) }
func (*member) HandleMerge(string, overlay.Merge)      {}
func (*member) Serves(pointers.Key) bool               { return true }
func (*member) SaltedKeys(g idspace.ID) []idspace.ID   { return []idspace.ID{g} }
func (*member) Doubt() absence.Doubt                   { return absence.None }
func (*member) ReadQuorum() int                        { return 1 }

func (m *member) Query(context.Context, idspace.ID, string, []byte) (overlay.Delivery, error) {
	reply := &wire.ServersReply{Doubt: uint32(m.doubt)}
	for _, other := range m.mesh.members {
		reply.Members = append(reply.Members, other.cfg.Self[:]...)
	}
	return overlay.Delivery{Reply: wire.Pack(reply)}, nil
}

func (m *member) SendTo(ctx context.Context, id idspace.ID, app string, payload []byte) (overlay.Delivery, error) {
	w := m.mesh
	to := w.members[slices.IndexFunc(w.members, func(m *member) bool { return m.cfg.Self == id })]
	var h overlay.Handler
	w.locked(func() {
		if to == m || (!to.cutOff && !m.cutOff) {
			h = to.handlers[app]
		}
	})
	latency := meshLatency
	if to == m {
		latency = 0
	}
	if h.Deliver == nil || !job.Sleep(ctx, latency) { // bubble: the calling test's
		return overlay.Delivery{}, overlay.ErrNoRoute
	}
	reply, err := h.Deliver(ctx, overlay.Inbound{From: m.cfg.Self, Payload: payload})
	time.Sleep(latency) // bubble: the calling test's
	return overlay.Delivery{Reply: reply}, errors.Join(err, ctx.Err())
}

// DeliverNested checks that handlers neither overlap, nor repeat, nor go back.
func (m *member) DeliverNested(ctx context.Context, in overlay.Inbound) error {
	w := m.mesh
	number, _ := strconv.Atoi(string(in.Payload))
	w.mu.Lock()
	c := w.calls[number]
	f := w.feed(feedKey{c.from, m.index, c.topic})
	if f.running {
		w.t.Errorf("at member %d, the handler of %d overlaps another", m.index, number)
	}
	if slices.ContainsFunc(f.got, func(other *meshCall) bool { return other == c || (c.returned > 0 && c.returned < other.began) }) {
		w.t.Errorf("member %d handles %d twice, or too late", m.index, number)
	}
	f.got, f.missed, f.running = append(f.got, c), f.missed+int(in.Missed), true
	w.active++
	w.mu.Unlock()
	if c.then != nil {
		c.then(ctx, m)
	}
	w.locked(func() { f.running, w.active = false, w.active-1 })
	return nil
}

func (w *mesh) feed(key feedKey) *feed {
	if w.feeds[key] == nil {
		w.feeds[key] = new(feed)
	}
	return w.feeds[key]
}

// send sends a message whose handlers call then, if that is not nil.
func (m *member) send(ctx context.Context, topic int, timeout time.Duration, then func(context.Context, *member)) Report {
	w := m.mesh
	w.mu.Lock()
	w.clock++
	w.active++
	c, number, s := &meshCall{from: m.index, topic: topic, began: w.clock, then: then}, len(w.calls), m.service
	w.calls = append(w.calls, c)
	w.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	report, _ := s.Send(ctx, pointers.Key{GUID: idspace.ID{byte(topic)}, App: "app"}, []byte(strconv.Itoa(number))) // Even a call that fails is ordered.
	w.locked(func() {
		w.clock++
		w.active--
		c.returned = w.clock
	})
	return report
}

// settle waits until no call or handler has been seen running for longer than a gap is awaited.
func (w *mesh) settle() {
	for idle := time.Duration(0); idle <= GapTimeout+repairInterval; idle += time.Second {
		time.Sleep(time.Second) // bubble: the calling test's
		w.locked(func() {
			if w.active > 0 {
				idle = 0
			}
		})
	}
}

// greet makes every member send a message to every topic. Counts begin with the first such
// message, and are complete after the last.
func (w *mesh) greet(topics int) {
	for _, m := range w.members {
		for topic := range topics {
			m.send(w.t.Context(), topic, time.Minute, nil)
		}
	}
	w.settle()
}

// checkCounts checks that each member has handled or counted each message. It returns the sum of
// the counts.
func (w *mesh) checkCounts() (missed int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	sent := map[feedKey]int{}
	for _, c := range w.calls {
		for to := range w.members {
			sent[feedKey{c.from, to, c.topic}]++
		}
	}
	for key, n := range sent {
		f := w.feed(key)
		missed += f.missed
		if len(f.got)+f.missed != n {
			w.t.Errorf("%+v: of %d messages, %d were handled and %d counted", key, n, len(f.got), f.missed)
		}
	}
	return missed
}

// working returns a handler that takes the given time.
func working(d time.Duration) func(context.Context, *member) {
	return func(ctx context.Context, _ *member) { job.Sleep(ctx, d) } // bubble: the calling test's
}
