package choice

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/replicas"
	"github.com/tapestry-dolr/tapestry/internal/test/regret"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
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

// A player plays a scenario with a Chooser, and takes the parts of the core and the network. It
// must run in a bubble.
type player struct {
	*regret.World
	regret.Schedule
	chooser *Chooser
	lists   [][]env.Replica // by object, best first
}

// play implements regret.Player.
func play(w *regret.World) {
	p := &player{World: w, lists: make([][]env.Replica, w.Objects)}
	p.chooser = New(idspace.ID{0xff}, p, rand.New(rand.NewPCG(w.Seed, 2)))
	for object := range p.lists {
		for i, r := range w.Replicas {
			if r.Serves(object) {
				p.lists[object] = append(p.lists[object], env.Replica{Server: idspace.ID{byte(i), 1}, RTT: r.RTT})
			}
		}
		slices.SortStableFunc(p.lists[object], func(a, b env.Replica) int {
			matchA, _ := replicas.ZoneMatch(w.Prefer, p.ZoneOf(a))
			matchB, _ := replicas.ZoneMatch(w.Prefer, p.ZoneOf(b))
			return cmp.Or(matchB-matchA, cmp.Compare(a.RTT, b.RTT))
		})
	}
	p.Run(w.Calls(), func(c regret.Call) { p.start(c, 0) }, time.Sleep) // bubble: see player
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
func (*player) IsConnected(env.Replica) bool                { return true }
func (*player) Avoided(string, idspace.ID, replicas.Reason) {}

// A try is one call of RouteToObject.
type try struct {
	*player
	*Selector
	call   regret.Call
	number int
	began  time.Duration
}

func (p *player) start(c regret.Call, number int) {
	timeout := p.Timeout
	if p.Cancels {
		timeout = defaultTimeout
	}
	target := Target{Object: pointers.Key{GUID: idspace.ID{byte(c.Object)}, App: "app"}, Zone: p.Prefer}
	selector := &Selector{Call: p.chooser.Begin(target, Message, time.Now().Add(timeout))}
	t := &try{player: p, Selector: selector, call: c, number: number, began: p.Now}
	t.send()
}

// after calls f after a delay, unless the caller gives up before.
func (t *try) after(delay time.Duration, f func()) {
	left := t.began + t.Timeout - t.Now
	if delay < left {
		t.After(delay, f)
		return
	}
	t.After(left, func() {
		result := TimedOut
		if t.Cancels {
			result = Canceled
		}
		t.End(result, idspace.ID{})
		t.retry()
	})
}

func (t *try) retry() {
	if t.number+1 < t.Tries {
		t.player.start(t.call, t.number+1)
	}
}

func (t *try) send() {
	choice, ok := t.Choose(false)
	switch {
	case !ok:
		t.retry()
	case !choice.Server.Server.IsZero():
		t.offer(choice.Server)
	case len(t.declined) > 0:
		t.askRoots()
	default:
		t.after(firstRTT, func() {
			found := t.nearest(t.call.Object, firstReplicas)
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
		found := t.nearest(t.call.Object, wire.MaxFound)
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
	t.retry()
}

func (t *try) offer(to env.Replica) {
	replica := int(to.Server[0])
	rtt := t.Replicas[replica].RTT
	delay, declines := t.Serve(replica, t.call, t.number, t.Now+rtt/2)
	t.after(rtt+delay, func() {
		if !declines {
			t.End(Answered, to.Server)
			t.Served(replica, t.call, t.Now-t.began)
			return
		}
		if t.End(Declined, to.Server) {
			t.send()
		} else {
			t.retry()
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
	for _, seed := range sizetest.Search(t, 0, sizetest.Of(10, 50, 50)) {
		if r := check(t, seed); r.Loss > regret.WorstLoss {
			t.Errorf("%.1f%% of the calls behind the oracle; %s", 100*r.Loss, explain(t, seed))
		}
	}
}

// Each of these scenarios has exposed a fault of the policy.
func TestRegretRegressions(t *testing.T) {
	for _, seed := range sizetest.Regressions[uint64](1, 7, 27, 93, 103, 279, 303, 481, 757, 1023, 1096, 1378) {
		if check(t, seed).Failure != "" {
			t.Error(explain(t, seed))
		}
	}
}
