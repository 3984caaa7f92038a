package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/feature/fanout"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// crowd is a simulated overlay whose nodes run the fanout service. That service uses goroutines and
// timers, so the crowd runs in a synctest bubble, and advances the simulated time in step with the
// bubble's.
type crowd struct {
	*run
	t         *testing.T
	listeners map[*world.Host]*listener

	mu    sync.Mutex
	todo  []func() // work that the service's goroutines have queued for the simulator
	calls map[env.Call]chan *env.Outcome

	payload  []byte              // payload of the message in flight
	arrived  map[*world.Host]int // number of copies of that message that each node received
	repeated int                 // number of copies received by nodes that already had it
}

// listener adapts one simulated node to the fanout service.
type listener struct {
	*fanout.Service
	overlay.Config
	crowd   *crowd
	host    *world.Host
	app     string
	handler overlay.Handler
	merge   overlay.Merge
	serves  bool
	got     map[string]int // number of deliveries to the application, by payload
}

var news = idspace.Hash([]byte("news"))

func newCrowd(t *testing.T, c Config) *crowd {
	t.Helper()
	r := started(t, c)
	w := &crowd{run: r, t: t, listeners: make(map[*world.Host]*listener), calls: make(map[env.Call]chan *env.Outcome)}
	for _, m := range r.people.active {
		l := &listener{Roots: 4, Acks: 3, crowd: w, host: m.host, got: make(map[string]int)}
		var err error
		if l.Service, err = fanout.Open(t.Context(), l, fanout.Config{Self: m.host.ID(), RepairTime: time.Minute, RepairBytes: 64 << 20}); err != nil {
			t.Fatal(err)
		}
		l.Start()
		t.Cleanup(l.Stop)
		w.listeners[m.host] = l
	}
	r.world.Hooks.Outcome = func(_ *world.Host, o *env.Outcome) {
		if answer := w.calls[o.Call]; answer != nil {
			delete(w.calls, o.Call)
			answer <- o
		}
	}
	r.world.Hooks.Upcall, r.world.Hooks.Arrived = w.upcall, w.count
	return w
}

// step is how far the simulation advances between checks for queued work.
const step = time.Millisecond

// while runs the simulation until f returns.
func (w *crowd) while(f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	for {
		synctest.Wait()
		w.mu.Lock()
		todo := w.todo
		w.todo = nil
		w.mu.Unlock()
		for _, do := range todo {
			do()
		}
		select {
		case <-done:
			return
		default:
		}
		w.world.Run(step)
		time.Sleep(step) // bubble: that of the test
	}
}

// do queues f to run on the simulator's goroutine.
func (w *crowd) do(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.todo = append(w.todo, f)
}

// ask submits an application request to the node, and waits for the outcome.
func (l *listener) ask(ctx context.Context, request func(env.Call, mono.Time) env.Local) (*env.Outcome, error) {
	answer := make(chan *env.Outcome, 1)
	l.crowd.do(func() {
		call := env.Call(l.crowd.world.Rand().Uint64())
		l.crowd.calls[call] = answer
		until := l.crowd.world.Now().Add(30 * time.Second)
		if deadline, ok := ctx.Deadline(); ok {
			until = l.crowd.world.Now().Add(time.Until(deadline) * 9 / 10) // leave time for the response
		}
		l.host.Request(request(call, until))
	})
	select {
	case o := <-answer:
		return o, overlay.OutcomeError(o)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (l *listener) send(ctx context.Context, r env.SendRequest) (overlay.Delivery, error) {
	o, err := l.ask(ctx, func(c env.Call, until mono.Time) env.Local {
		r.Call, r.Deadline = c, until
		return &r
	})
	if err == nil && o.Error != "" {
		err = errors.New(o.Error)
	}
	if err != nil {
		return overlay.Delivery{}, err
	}
	return overlay.Delivery{Reply: o.Reply}, nil
}

func (l *listener) Query(ctx context.Context, key idspace.ID, app string, payload []byte) (overlay.Delivery, error) {
	return l.send(ctx, env.SendRequest{Key: key, Repeat: true, App: app, Payload: payload})
}

func (l *listener) SendTo(ctx context.Context, to idspace.ID, app string, payload []byte) (overlay.Delivery, error) {
	return l.send(ctx, env.SendRequest{Key: to, Exact: true, App: app, Payload: payload})
}

func (l *listener) QueryAll(ctx context.Context, to overlay.Prefix, app string, payload []byte) (*env.Outcome, error) {
	return l.ask(ctx, func(c env.Call, until mono.Time) env.Local {
		return &env.MulticastRequest{Call: c, Deadline: until, Question: true, App: app, Payload: payload, Prefix: to.ID, Digits: to.Digits}
	})
}

func (l *listener) Handle(app string, h overlay.Handler)  { l.app, l.handler = app, h }
func (l *listener) HandleMerge(_ string, m overlay.Merge) { l.merge = m }
func (l *listener) Serves(pointers.Key) bool              { return l.serves }
func (l *listener) Doubt() absence.Doubt                  { return absence.None }

func (l *listener) DeliverNested(_ context.Context, in overlay.Inbound) error {
	l.crowd.mu.Lock()
	defer l.crowd.mu.Unlock()
	l.got[string(in.Payload)]++
	return nil
}

// upcall passes an incoming message to its handler.
func (w *crowd) upcall(h *world.Host, u *env.Upcall) *env.HandlerReply {
	l := w.listeners[h]
	if u.Merge != nil {
		all := u.Merge[0]
		for _, a := range u.Merge[1:] {
			var err error
			if all, err = l.merge(all, a); err != nil {
				w.t.Error(err)
			}
		}
		return &env.HandlerReply{Payload: all}
	}
	if u.App != l.app {
		m := read(w.t, u.Payload, new(wire.ServersRequest))
		reply, err := overlay.ServersOf(h.Node(), u.Key, m)
		if err != nil {
			return &env.HandlerReply{Error: "no root"}
		}
		return &env.HandlerReply{Payload: wire.Pack(reply)}
	}
	left := u.Deadline.Sub(w.world.Now())
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), left)
		defer cancel()
		answer, err := l.handler.Deliver(ctx, overlay.Inbound{From: u.From, Payload: u.Payload})
		reply := &env.HandlerReply{For: u.For, Ticket: u.Ticket, Payload: answer}
		if err != nil {
			reply.Error = err.Error()
		}
		w.do(func() { h.Request(reply) })
	}()
	return nil
}

func read[M wire.Body](t *testing.T, packed []byte, m M) M {
	t.Helper()
	m, err := wire.Unpack(packed, m)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// count records the arrival of the message in flight at one of its destinations.
func (w *crowd) count(_, to *world.Host, m wire.Message) {
	var has []byte
	switch m := m.(type) {
	case *wire.Multicast:
		has = m.GetQuestion().GetPayload()
	case *wire.Routed:
		if !m.Reply && wire.ID(m.Key) == to.ID() {
			has = m.Body
		}
	}
	if len(w.payload) > 0 && bytes.Contains(has, w.payload) {
		w.arrived[to]++
		if w.arrived[to] > 1 {
			w.repeated++
		}
	}
}

// subscribe lets the given nodes publish the object news.
func (w *crowd) subscribe(hosts []*world.Host) {
	w.while(func() {
		var all sync.WaitGroup
		for _, h := range hosts {
			l := w.listeners[h]
			l.serves = true
			all.Go(func() {
				if _, err := l.ask(w.t.Context(), func(c env.Call, until mono.Time) env.Local {
					return &env.PublishRequest{Call: c, GUID: news, App: app, Deadline: until}
				}); err != nil {
					w.t.Error(err)
				}
			})
		}
		all.Wait()
	})
}

// announce sends text to the servers of news, and then runs the simulation for the time repair.
func (w *crowd) announce(from *world.Host, text []byte, repair time.Duration) (report fanout.Report, took time.Duration) {
	w.payload, w.arrived, w.repeated = text, make(map[*world.Host]int), 0
	w.while(func() {
		began := time.Now()
		var err error
		report, err = w.listeners[from].Send(w.t.Context(), pointers.Key{GUID: news, App: app}, text)
		took = time.Since(began)
		if err != nil {
			w.t.Error(err)
		}
		time.Sleep(repair) // bubble: that of the test
	})
	return report, took
}

// wantOnce checks that each of the servers has received text exactly once.
func (w *crowd) wantOnce(servers []*world.Host, text []byte) {
	w.t.Helper()
	for _, h := range servers {
		if times := w.listeners[h].got[string(text)]; times != 1 {
			w.t.Errorf("server %v of %d received %.9q %d times", h, len(servers), text, times)
		}
	}
}

// TestFanoutDeliversOnceUnderLoss checks that every server gets each message exactly once, although
// 20 % of the packets are lost and a quarter of the nodes stall repeatedly for seconds.
func TestFanoutDeliversOnceUnderLoss(t *testing.T) {
	t.Parallel()
	for _, servers := range []int{1, 100, 300, 5000}[:sizetest.Of(2, 2, 4)] {
		synctest.Test(t, func(t *testing.T) {
			c := small(servers + 100)
			c.Objects, c.LookupEvery, c.LocateEvery, c.PublishEvery, c.Fast = 0, 0, 0, 0, true
			c.Loss, c.Stall = 0.2, Stall{0.25, time.Second, 3 * time.Second}
			w := newCrowd(t, c)
			w.loading = true
			w.onShare(c.Stall.Share, w.stall)
			hosts := w.world.Hosts()
			w.subscribe(hosts[:servers])
			for i := range 3 {
				text := bytes.Repeat(fmt.Appendf(nil, "message %d ", i), 100)
				told, took := w.announce(hosts[len(hosts)-1], text, time.Minute)
				t.Logf("%d servers, message %d: %+v after %v, %d nodes had it, %d copies too many", servers, i, told, took, len(w.arrived), w.repeated)
				if servers >= 1000 && 20*w.repeated > len(w.arrived) {
					t.Errorf("more than one copy in twenty came to a node that had the message")
				}
				w.wantOnce(hosts[:servers], text)
			}
		})
	}
}

// TestFanoutReachesServersThatAreCutOff has servers that their parents in the multicast tree cannot
// reach. In the long run, there are more of them than the answer to one query can list.
func TestFanoutReachesServersThatAreCutOff(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := small(sizetest.Of(120, 120, 1500))
		c.Objects, c.LookupEvery, c.LocateEvery, c.PublishEvery, c.Fast = 0, 0, 0, 0, true
		c.Nontransitive = 0.1
		w := newCrowd(t, c)
		// The initial tables include links that cannot exist. They all fail together, so some neighbors
		// are considered dead until they are probed again.
		w.world.Run(150 * time.Second)
		time.Sleep(150 * time.Second) // bubble: that of the test
		hosts := w.world.Hosts()
		w.subscribe(hosts)
		alive := slices.DeleteFunc(slices.Clone(hosts), w.isConsideredDead)
		if 10*len(alive) < 9*len(hosts) {
			t.Fatalf("only %d of %d nodes are considered alive", len(alive), len(hosts))
		}
		text := bytes.Repeat([]byte("message "), 100)
		report, took := w.announce(hosts[0], text, time.Minute)
		t.Logf("%d nodes are considered alive; %+v after %v", len(alive), report, took)
		if took >= fanout.MaxSendTime {
			t.Error("the call has waited for its deadline")
		}
		w.wantOnce(alive, text)
	})
}

// isConsideredDead reports whether some node has an empty slot for h, and does not know h as cut
// off. That happens if the neighbors that probe h for it cannot reach h either.
func (w *crowd) isConsideredDead(h *world.Host) bool {
	return slices.ContainsFunc(w.world.Hosts(), func(other *world.Host) bool {
		tables := other.Node().Tables()
		return other != h && tables.Map.FillsHole(h.ID()) && !slices.Contains(tables.Away, h.ID())
	})
}
