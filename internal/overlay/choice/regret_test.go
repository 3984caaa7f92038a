package choice

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/regret"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/locate/replicas"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A lookup's first reply has few servers, and comes sooner than that of the roots.
const (
	firstReplicas = 4
	firstRTT      = 2 * time.Millisecond
	rootsRTT      = 60 * time.Millisecond
	// defaultTimeout is the deadline of a caller that sets none.
	defaultTimeout = 10 * time.Second
	maxReplicas    = 40
)

// A player makes calls with a Chooser, and takes the parts of the core and the network. It must run
// in a bubble.
type player struct {
	regret.Scenario
	regret.Schedule
	chooser *Chooser
	lists   [][]env.Replica // by object, best first
}

func newPlayer(s regret.Scenario) *player {
	p := &player{Scenario: s, lists: make([][]env.Replica, s.Objects)}
	p.chooser = New(idspace.ID{0xff}, p, rand.New(rand.NewPCG(s.Seed, 2)))
	for object := range p.lists {
		for i, r := range s.Replicas {
			if r.Serves(object) {
				p.lists[object] = append(p.lists[object], env.Replica{Server: idspace.ID{byte(i), 1}, RTT: r.RTT})
			}
		}
		slices.SortStableFunc(p.lists[object], func(a, b env.Replica) int {
			matchA, _ := replicas.ZoneMatch(s.Prefer, p.ZoneOf(a))
			matchB, _ := replicas.ZoneMatch(s.Prefer, p.ZoneOf(b))
			return cmp.Or(matchB-matchA, cmp.Compare(a.RTT, b.RTT))
		})
	}
	return p
}

// play implements regret.Player.
func play(w *regret.World) {
	p := newPlayer(w.Scenario)
	var start func(c regret.Call, number int)
	start = func(c regret.Call, number int) {
		began := p.Now
		p.start(request{
			object: c.Object, timeout: w.Timeout, cancels: w.Cancels,
			serve: func(replica int) (time.Duration, bool) {
				return w.Serve(replica, c, number, p.Now+w.Replicas[replica].RTT/2)
			},
			served: func(replica int) { w.Served(replica, c, p.Now-began) },
			failed: func() {
				if number+1 < w.Tries {
					start(c, number+1)
				}
			},
		})
	}
	p.Run(w.Calls(), func(c regret.Call) { start(c, 0) }, time.Sleep) // bubble: see player
}

func (p *player) nearest(object, limit int) []env.Replica {
	return slices.Clone(p.lists[object][:min(limit, len(p.lists[object]))])
}

func (p *player) List(t Target, report func([]env.Replica)) {
	p.After(rootsRTT, func() { report(p.nearest(int(t.Object.GUID[0]), wire.MaxFound)) })
}

func (p *player) Poll(t Target, _ []env.Replica, _ uint, _ time.Duration, report func([]env.Replica)) {
	p.List(t, report)
}

func (p *player) ListAll(t Target, report func([]env.Replica)) {
	p.After(4*rootsRTT, func() { report(p.nearest(int(t.Object.GUID[0]), wire.MaxServers)) })
}

func (p *player) Measure(server idspace.ID, _ bool, report func(time.Duration, bool)) {
	rtt := p.Replicas[server[0]].RTT
	p.After(rtt, func() { report(rtt, true) })
}

func (p *player) ZoneOf(r env.Replica) string               { return p.Replicas[r.Server[0]].Zone() }
func (p *player) WeightOf(r env.Replica) int                { return p.Replicas[r.Server[0]].Weight() }
func (*player) IsConnected(env.Replica) bool                { return true }
func (*player) Avoided(string, idspace.ID, replicas.Reason) {}

// A request describes one call of RouteToObject.
type request struct {
	object  int
	timeout time.Duration // after which the caller gives up
	cancels bool          // it then cancels the call, and sets no deadline
	serve   func(replica int) (delay time.Duration, declines bool)
	served  func(replica int)
	failed  func()
}

// A try is a request in flight.
type try struct {
	*player
	*Selector
	request
	began   time.Duration
	isEnded bool
}

// start starts a call, and returns a function that cancels it without a call of served or failed.
func (p *player) start(r request) (cancel func()) {
	timeout := r.timeout
	if r.cancels {
		timeout = defaultTimeout
	}
	target := Target{Object: pointers.Key{GUID: idspace.ID{byte(r.object)}, App: "app"}, Zone: p.Prefer}
	selector := &Selector{Call: p.chooser.Begin(target, Message, time.Now().Add(timeout))}
	t := &try{player: p, Selector: selector, request: r, began: p.Now}
	t.send()
	return func() {
		if !t.isEnded {
			t.isEnded = true
			t.End(Canceled, idspace.ID{})
		}
	}
}

// after calls f after a delay, unless the caller gives up before.
func (t *try) after(delay time.Duration, f func()) {
	if left := t.began + t.timeout - t.Now; delay >= left {
		delay, f = left, t.giveUp
	}
	t.After(delay, func() {
		if !t.isEnded {
			f()
		}
	})
}

func (t *try) giveUp() {
	result := TimedOut
	if t.cancels {
		result = Canceled
	}
	t.End(result, idspace.ID{})
	t.fail()
}

func (t *try) fail() {
	t.isEnded = true
	t.failed()
}

func (t *try) send() {
	choice, ok := t.Choose(false)
	switch {
	case !ok:
		t.fail()
	case !choice.Server.Server.IsZero():
		t.offer(choice.Server)
	case len(t.declined) > 0:
		t.askRoots()
	default:
		t.after(firstRTT, func() {
			found := t.nearest(t.request.object, firstReplicas)
			if t.Found(found, false) {
				t.askRoots()
			} else {
				t.selectAmong(found)
			}
		})
	}
}

func (t *try) askRoots() {
	t.after(rootsRTT, func() {
		found := t.nearest(t.request.object, wire.MaxFound)
		t.Found(found, true)
		t.selectAmong(without(found, func(r env.Replica) bool { return slices.Contains(t.declined, r.Server) }))
	})
}

func (t *try) selectAmong(untried []env.Replica) {
	if len(untried) > 0 {
		if i := t.Select(untried); i >= 0 {
			t.offer(untried[i])
			return
		}
	}
	t.End(Abandoned, idspace.ID{})
	t.fail()
}

func (t *try) offer(to env.Replica) {
	replica := int(to.Server[0])
	delay, declines := t.serve(replica)
	t.after(t.Replicas[replica].RTT+delay, func() {
		if !declines {
			t.isEnded = true
			t.End(Answered, to.Server)
			t.served(replica)
			return
		}
		if t.End(Declined, to.Server) {
			t.send()
		} else {
			t.fail()
		}
	})
}

// check plays the scenario of a seed.
func check(t *testing.T, seed uint64) (r regret.Regret) {
	synctest.Test(t, func(*testing.T) { r = regret.Check(regret.Draw(seed, maxReplicas), play) })
	return r
}

func explain(t *testing.T, seed uint64) (text string) {
	synctest.Test(t, func(*testing.T) { text = regret.Explain(regret.Draw(seed, maxReplicas), play) })
	return text
}

func TestRegretIsBounded(t *testing.T) {
	for _, seed := range append(sizetest.Search(t, 0, sizetest.Of(10, 50, 50)), sizetest.Regressions[uint64](8411769)...) {
		if r := check(t, seed); r.Loss > regret.WorstLoss {
			t.Errorf("%.1f%% of the calls behind the oracle; %s", 100*r.Loss, explain(t, seed))
		}
	}
}

// Each of these scenarios has exposed a fault of the policy.
func TestRegretRegressions(t *testing.T) {
	for _, seed := range sizetest.Regressions[uint64](1, 7, 27, 93, 103, 279, 303, 481, 757, 1023, 1096, 1378, 8410954) {
		if check(t, seed).Failure != "" {
			t.Error(explain(t, seed))
		}
	}
}

// Without faults, no call has a reason to go farther than the oracle's.
func TestRegretAddsNoDistance(t *testing.T) {
	for _, seed := range sizetest.Search(t, 0, sizetest.Of(4, 10, 50)) {
		s := regret.Draw(seed, maxReplicas).WithDetours().WithoutFaults()
		if seed%2 == 1 {
			s = s.WithWeights()
		}
		synctest.Test(t, func(t *testing.T) {
			if r := regret.Check(s, play); r.Added > time.Millisecond {
				t.Errorf("seed %d: the choice adds %v; %v", seed, r.Added, s)
			}
		})
	}
}

// After the near replica's refusal, a call has too little time for the other. If that were never
// tried first, it would seem to fail all calls.
func TestRegretBesideNearReplicaThatDeclines(t *testing.T) {
	s := regret.Scenario{
		Objects: 1, Work: 30 * time.Millisecond, Phases: 1, Learning: 1000, Measured: 1000,
		Interval: 500 * time.Millisecond, Burst: 1, Timeout: 100 * time.Millisecond, Tries: 1,
		Replicas: []regret.Replica{
			{RTT: 50 * time.Millisecond, Objects: []int{0}, Faults: []regret.Fault{regret.Works}},
			{RTT: 20 * time.Millisecond, Objects: []int{0}, Faults: []regret.Fault{regret.Declines}},
		},
	}
	synctest.Test(t, func(t *testing.T) {
		if r := regret.Check(s, play); r.Failure != "" {
			t.Error(r.Failure)
		}
	})
}
