package recovery_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// These tests check both directions of the rule for "absent": a node that may be cut off denies no
// live object, and any other gives a definite result.

const (
	callTimeout = 10 * time.Second
	// promptly is how long a lookup may take that waits for no retry.
	promptly = 1400 * time.Millisecond
	// detectionTime covers the detection of a failure, and the moves of pointers after it.
	detectionTime = 90 * time.Second
)

// A fleet is a network whose hosts publish and look up objects.
type fleet struct {
	*network
	calls   env.Call
	objects int
	pending map[env.Call]func(*env.Outcome)
}

// newFleet returns a settled overlay. The first computer has no seeds, and is that of the others.
func newFleet(t *testing.T, seed uint64) *fleet {
	f := &fleet{network: newNetwork(t, seed), pending: map[env.Call]func(*env.Outcome){}}
	f.Hooks.Outcome = func(_ *world.Host, o *env.Outcome) {
		if done := f.pending[o.Call]; done != nil {
			delete(f.pending, o.Call)
			f.After(0, func() { done(o) })
		}
	}
	for range 2 + f.random.IntN(7) {
		f.add()
	}
	f.run(time.Minute)
	return f
}

func (f *fleet) running() []*computer {
	return slices.DeleteFunc(slices.Clone(f.computers), func(c *computer) bool { return !c.runs() })
}

func (f *fleet) shuffled() []*computer {
	all := f.running()
	f.random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

func (f *fleet) add() *computer {
	c := &computer{index: len(f.computers), addrs: []string{f.newAddress()}, firewall: f.random.IntN(2) == 0}
	if others := f.running(); len(others) > 0 {
		c.seeds = []listedSeed{{name: others[0]}}
	}
	f.computers = append(f.computers, c)
	f.start(c, true)
	f.await("a join", c.host.Node().Active)
	return c
}

func (f *fleet) await(what string, holds func() bool) {
	f.t.Helper()
	if err := f.Until(sharedSeedsTime, 10*time.Millisecond, holds); err != nil {
		f.t.Fatalf("%s: %v", what, err)
	}
}

func (f *fleet) upTo(d time.Duration) time.Duration { return time.Duration(f.random.Int64N(int64(d))) }

func (f *fleet) newObject() idspace.ID {
	f.objects++
	return idspace.Hash(fmt.Append(nil, f.objects))
}

// A request builds the message of a call.
type request func(env.Call, mono.Time) env.Local

func publish(g idspace.ID) request {
	return func(c env.Call, d mono.Time) env.Local {
		return &env.PublishRequest{Call: c, GUID: g, App: "test", Deadline: d}
	}
}

func withdraw(g idspace.ID) request {
	return func(c env.Call, d mono.Time) env.Local {
		return &env.UnpublishRequest{Call: c, GUID: g, App: "test", Deadline: d}
	}
}

// lookUp is fresh at random, and lookUpFresh always.
func (f *fleet) lookUp(g idspace.ID) request {
	if f.random.IntN(2) == 0 {
		return lookUpFresh(g)
	}
	return func(c env.Call, d mono.Time) env.Local {
		return &env.LocateRequest{Call: c, GUID: g, App: "test", Deadline: d}
	}
}

func lookUpFresh(g idspace.ID) request {
	return func(c env.Call, d mono.Time) env.Local {
		return &env.LocateRequest{Call: c, GUID: g, App: "test", Fresh: true, Deadline: d}
	}
}

func (f *fleet) begin(c *computer, r request, done func(*env.Outcome)) {
	f.calls++
	f.pending[f.calls] = done
	c.host.Request(r(f.calls, f.Now().Add(callTimeout)))
}

func (f *fleet) call(c *computer, r request) (out *env.Outcome) {
	f.begin(c, r, func(o *env.Outcome) { out = o })
	f.await("a call", func() bool { return out != nil })
	return out
}

// want checks that a lookup ends promptly with the given status, and explains an unknown result.
func (f *fleet) want(status env.Status, r request, at ...*computer) {
	f.t.Helper()
	for _, c := range at {
		began := f.Now()
		o := f.call(c, r)
		if took := f.Now().Sub(began); o.Status != status || took > promptly || (status == env.Unknown && o.Error == "") {
			f.t.Fatalf("%v: %v (%s) after %v, want %v", c, o.Status, o.Error, took, status)
		}
	}
}

func (f *fleet) wantDefiniteMisses() {
	f.t.Helper()
	f.want(env.Absent, f.lookUp(f.newObject()), f.running()...)
}

// partition cuts off up to half of the hosts, of which the first may reboot.
func (f *fleet) partition() {
	all := f.shuffled()
	size := 1 + f.random.IntN(len(all)/2)
	small, large := all[:size], all[size:]
	f.t.Log(f.Now(), "cut off:", small)
	earlier, later := f.newObject(), f.newObject()
	f.call(large[0], publish(earlier))
	f.Partition(func(place int) bool { return slices.Contains(small, f.computers[place]) })
	if first := f.computers[0]; slices.Contains(small, first) && f.random.IntN(2) == 0 {
		f.Crash(first.host)
		f.start(first, false)
	}
	f.run(detectionTime + f.upTo(2*time.Minute))
	f.call(large[0], withdraw(earlier))
	f.call(large[0], publish(later))
	f.want(env.Unknown, f.lookUp(later), small...)
	for _, c := range small {
		if o := f.call(c, lookUpFresh(earlier)); o.Status == env.OK {
			f.t.Fatalf("%v returns a withdrawn server", c)
		}
	}
	f.want(env.OK, f.lookUp(later), large...)
	if len(large) > len(small) {
		f.want(env.Absent, f.lookUp(f.newObject()), large...)
	}
	f.Partition(nil)
	for end := f.Now().Add(time.Minute); f.Now() < end; f.run(f.upTo(2 * time.Second)) {
		if c := small[f.random.IntN(size)]; f.call(c, f.lookUp(later)).Status == env.Absent {
			f.t.Fatalf("%v denies a live object while the partition heals", c)
		}
	}
	f.settle(f.expect(), sharedSeedsTime)
	f.want(env.OK, f.lookUp(later), all...)
}

// visit lets commands join for a moment, and exit without leaving.
func (f *fleet) visit() {
	for range 1 + f.random.IntN(9) {
		c := f.add()
		f.t.Log(f.Now(), "visits:", c)
		f.After(f.upTo(2*time.Second), func() { f.Crash(c.host) })
		f.run(f.upTo(3 * time.Second))
	}
	f.run(detectionTime)
}

// replace adds a host, and crashes or stops another. Any number of those leaves a majority.
func (f *fleet) replace() {
	victim := f.shuffled()[0]
	f.add()
	f.run(time.Minute)
	f.t.Log(f.Now(), "is replaced:", victim)
	if len(f.running()) == 2 || f.random.IntN(3) == 0 {
		f.leave(victim)
	}
	f.Crash(victim.host)
	f.run(detectionTime)
}

func (f *fleet) leave(c *computer) {
	f.call(c, func(call env.Call, _ mono.Time) env.Local { return &env.LeaveRequest{Call: call} })
}

// end stops all hosts but one.
func (f *fleet) end() {
	all, graceful := f.shuffled(), f.random.IntN(2) == 0
	for _, c := range all[1:] {
		if graceful {
			f.leave(c)
		}
		f.Crash(c.host)
	}
	if !graceful {
		f.Run(absence.IsolationTime - time.Second)
		f.want(env.Unknown, f.lookUp(f.newObject()), all[0])
		f.Run(detectionTime)
	}
	f.wantDefiniteMisses()
}

func TestRandomHistoriesOfAbsence(t *testing.T) {
	// With the seed 195, the last member still has the record of one that is long gone.
	seeds := append(sizetest.Search(t, 1, sizetest.Of(4, 10, 500)), 195)
	sizetest.EachSeed(t, seeds, func(t *testing.T, seed uint64) {
		f := newFleet(t, seed)
		episodes := []func(){f.partition, f.visit, f.replace}
		for range 4 {
			episodes[f.random.IntN(len(episodes))]()
			f.wantDefiniteMisses()
		}
		f.end()
	})
}

// toggle publishes and withdraws a new object, and checks a lookup right after each call.
func (f *fleet) toggle() {
	g, server := f.newObject(), f.pick()
	check := func(r request, wrong env.Status, next func()) func(*env.Outcome) {
		return func(written *env.Outcome) {
			if written.Status != env.OK {
				return
			}
			asker := f.pick()
			f.begin(asker, r, func(o *env.Outcome) {
				if o.Status == wrong {
					f.t.Errorf("%v: %v\nreports %v right after the call of\n%v", f.Now(), asker, wrong, server)
				}
				next()
			})
		}
	}
	f.begin(server, publish(g), check(f.lookUp(g), env.Absent, func() {
		f.begin(server, withdraw(g), check(lookUpFresh(g), env.OK, func() {}))
	}))
}

// All hosts restart on a busy machine, and know only their saved neighbors. The guarantees hold as
// soon as all are ready.
func TestRestartOfAll(t *testing.T) {
	// In the regression seeds, a node abandons its join at the last moment, and founds an overlay.
	// With 773, one takes the other for dead.
	seeds := append(sizetest.Search(t, 1, sizetest.Of(4, 8, 1000)), sizetest.Regressions[uint64](116, 158, 168, 170, 230, 773, 944)...)
	sizetest.EachSeed(t, seeds, func(t *testing.T, seed uint64) {
		f := newFleet(t, seed)
		spread, stall := 10*time.Millisecond<<f.random.IntN(11), 10*time.Millisecond<<f.random.IntN(8)
		for _, c := range f.computers {
			f.Crash(c.host)
			c.seeds, c.singleAttempt = nil, seed%2 == 0
			f.After(f.upTo(spread), func() { f.start(c, false) })
		}
		for range 100 {
			f.After(f.upTo(spread+15*time.Second), func() { f.Stall(f.pick().host, f.upTo(stall)) })
		}
		f.await("the restart", func() bool {
			return !slices.ContainsFunc(f.computers, func(c *computer) bool { return !c.runs() || !c.host.Node().Active() })
		})
		t.Log(f.Now(), "ready:", f.computers)
		for i := range 40 {
			f.toggle()
			f.Run(time.Duration(i) * 10 * time.Millisecond)
		}
		f.run(time.Minute)
		f.wantDefiniteMisses()
	})
}

// Hosts restart in turn. Neither the death of a host's last run, nor a neighbor that has forgotten
// it, is a reason for doubt.
func TestRollingRestartCausesNoDoubt(t *testing.T) {
	sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(2, 6, 200)), func(t *testing.T, seed uint64) {
		f := newFleet(t, seed)
		f.add() // A majority remains.
		f.run(time.Minute)
		for _, c := range f.shuffled() {
			f.Crash(c.host)
			f.Run(f.upTo(3 * time.Second))
			f.start(c, false)
			f.await("a restart", c.host.Node().Active)
			f.Run(3 * time.Second)
			for _, other := range f.computers {
				if doubt := other.host.Node().Doubt(absence.Query{}); doubt != absence.None {
					t.Fatalf("after the restart of %v,\n%v %v", c, other, doubt)
				}
			}
		}
	})
}

// A restarted host stalls until its neighbor has published without it. It must be in doubt by the
// time that it is a neighbor again.
func TestRestartedHostLearnsOfItsDeath(t *testing.T) {
	// With the seed 53, it speaks before the neighbor has probed it again.
	sizetest.EachSeed(t, append(sizetest.Search(t, 1, sizetest.Of(2, 4, 200)), 53), func(t *testing.T, seed uint64) {
		f := newFleet(t, seed)
		c, neighbor := f.computers[0], f.computers[1]
		usesIt := func() bool { return maps.Collect(neighbor.host.Node().Uses)[c.host.ID()] != wire.Use_USE_NONE }
		f.Crash(c.host)
		f.start(c, false)
		f.await("a restart", c.host.Node().Active)
		f.Run(3 * time.Second)
		f.Stall(c.host, 12*time.Second)
		for range 20 {
			f.begin(neighbor, publish(f.newObject()), func(*env.Outcome) {})
		}
		f.After(f.upTo(9*time.Second), func() { // The stall may have gone unnoticed, if no publish has passed the host.
			f.begin(neighbor, func(call env.Call, deadline mono.Time) env.Local {
				return &env.SendRequest{Call: call, Key: c.host.ID(), Exact: true, App: "app", Deadline: deadline}
			}, func(*env.Outcome) {})
		})
		f.await("its death", func() bool { return !usesIt() })
		f.await("its return", usesIt)
		if doubt := c.host.Node().Doubt(absence.Query{}); doubt != absence.Merging {
			t.Errorf("%v %v", c, doubt)
		}
		f.Run(2 * absence.MoveTime)
		f.wantDefiniteMisses()
	})
}

// Both seeds are replaced by hosts without state, which found an overlay before they are found.
func TestReplacedSeedsDenyNothing(t *testing.T) {
	seeds := append(sizetest.Search(t, 1, sizetest.Of(1, 2, 300)), sizetest.Regressions[uint64](12, 13, 17, 3000123)...)
	sizetest.EachSeed(t, seeds, func(t *testing.T, seed uint64) {
		f := newFleet(t, seed)
		server, seeds, g := f.add(), f.computers[:2], f.newObject()
		for _, c := range f.computers {
			c.seeds = []listedSeed{{name: seeds[0]}, {name: seeds[1]}}
			c.host.Recover(func(m *recovery.Machine, _ mono.Time) { m.SetSeeds(true) })
		}
		f.call(server, publish(g))
		f.run(time.Minute)
		for _, c := range seeds {
			f.leave(c)
			f.Crash(c.host)
			f.move(c)
			c.disk = disk{}
			f.After(time.Minute+f.upTo(5*time.Second), func() { f.start(c, true) })
		}
		f.Run(time.Minute)
		for range 120 {
			if c := f.pick(); c.runs() && f.call(c, f.lookUp(g)).Status == env.Absent {
				t.Fatalf("%v: %v denies a live object", f.Now(), c)
			}
			f.Run(500 * time.Millisecond)
		}
		f.want(env.OK, f.lookUp(g), f.computers...)
		f.wantDefiniteMisses()
	})
}

// The only seed is retired. A host that rejoins through its saved neighbors is in its overlay.
func TestRetiredSeedCausesNoWarning(t *testing.T) {
	f := newFleet(t, 1)
	first, c := f.computers[0], f.add()
	f.leave(first)
	f.Crash(first.host)
	first.firewall = true
	f.run(time.Minute)
	f.Crash(c.host)
	f.start(c, false)
	f.run(5 * time.Minute)
	c.host.Recover(func(m *recovery.Machine, now mono.Time) {
		for _, r := range m.Reports(now) {
			if r.Unreached || r.Missing {
				t.Errorf("report: %+v", r)
			}
		}
	})
	f.wantDefiniteMisses()
}
