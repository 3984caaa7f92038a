package faults_test

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

const (
	churnMedian = 2 * time.Minute // median session; the mean is 173 s
	churnTick   = 250 * time.Millisecond
	// churnServers is how many places serve each shared object.
	churnServers = 3
	// churnPatience is how long a search may take: the time that users have who set no deadline.
	churnPatience = 10 * time.Second
)

// churnTime is one mean session or two.
var churnTime = sizetest.Of[time.Duration](2, 3, 6) * time.Minute

// churn is an overlay whose hosts crash at any time and are replaced at once.
type churn struct {
	*overlay
	net    *p2ptest.Net
	places []*life        // the host at each place, whether it is a member already or not
	work   sync.WaitGroup // joins, publishes and searches that are under way

	mu      sync.Mutex
	members []*life
	servers map[idspace.ID][]*life // living servers of objects whose roots have acknowledged
	dead    map[idspace.ID]bool
	answers map[string]int // number of searches by result
}

// life is the time of one host at a place, until it crashes. Its node serves an object of its own,
// and one that other places serve too.
type life struct {
	index   int // of its host
	node    *p2p.Node
	objects [2]idspace.ID
}

func newChurn(t *testing.T, seed uint64, hosts int) *churn {
	return &churn{
		overlay: &overlay{t: t, rng: rand.New(rand.NewPCG(seed, 7))},
		net:     p2ptest.NewNet(t, p2ptest.Config{Seed: seed, Latency: latency(seed, 10*hosts)}),
		places:  make([]*life, hosts),
		servers: map[idspace.ID][]*life{},
		dead:    map[idspace.ID]bool{},
		answers: map[string]int{},
	}
}

// enter has a new host join through some members, while everything else goes on.
func (c *churn) enter(place int) {
	i := len(c.nodes)
	shared := 1_000_000 + place%(len(c.places)/churnServers)
	l := &life{index: i, node: c.add(c.net.Host(hostOptions(c.t)), p2p.Config{}), objects: [2]idspace.ID{guid(i), guid(shared)}}
	c.places[place] = l
	seeds := c.seeds()
	c.work.Go(func() { c.begin(l, seeds) })
}

// seeds returns up to three members. They may crash before they are asked.
func (c *churn) seeds() (infos []peer.AddrInfo) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for range min(3, len(c.members)) {
		infos = append(infos, info(c.hosts[c.members[c.rng.IntN(len(c.members))].index]))
	}
	return infos
}

// begin has l join and publish its objects.
func (c *churn) begin(l *life, seeds []peer.AddrInfo) {
	ctx, cancel := context.WithTimeout(c.t.Context(), 30*time.Second)
	defer cancel()
	out, err := l.node.Join(ctx, seeds)
	if !c.ended("join", out, err) {
		return
	}
	for _, g := range l.objects {
		out, err := l.node.Do(ctx, func(call env.Call, d mono.Time) env.Local {
			return &env.PublishRequest{Call: call, GUID: g, App: app, Deadline: d}
		})
		if c.ended("publish", out, err) {
			c.change(func() { c.servers[g] = append(c.servers[g], l) }, l)
		}
	}
	c.change(func() { c.members = append(c.members, l) }, l)
}

// change calls f unless l has crashed.
func (c *churn) change(f func(), l *life) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.dead[l.node.ID()] {
		f()
	}
}

// ended reports whether a call has succeeded. It may fail only because of a crash.
func (c *churn) ended(what string, out *env.Outcome, err error) bool {
	if err == nil && out.Status == env.OK {
		return true
	}
	if !errors.Is(err, p2p.ErrClosed) {
		c.t.Errorf("%s: %v %v", what, out, err)
	}
	return false
}

// crash stops the host at a place without a goodbye.
func (c *churn) crash(place int) {
	l := c.places[place]
	same := func(o *life) bool { return o == l }
	c.mu.Lock()
	c.dead[l.node.ID()] = true
	c.members = slices.DeleteFunc(c.members, same)
	for _, g := range l.objects {
		c.servers[g] = slices.DeleteFunc(c.servers[g], same)
	}
	c.mu.Unlock()
	c.net.Crash(l.index)
	host := c.hosts[l.index]
	c.work.Go(func() { // no other node gets its messages
		l.node.Close()
		host.Close()
	})
}

// look has a random member search for a random object that others serve.
func (c *churn) look() {
	c.mu.Lock()
	defer c.mu.Unlock()
	from := c.members[c.rng.IntN(len(c.members))]
	g := c.members[c.rng.IntN(len(c.members))].objects[c.rng.IntN(2)]
	servers := slices.Clone(c.servers[g])
	if len(servers) == 0 || slices.Contains(servers, from) {
		return
	}
	c.work.Go(func() {
		ctx, cancel := context.WithTimeout(c.t.Context(), churnPatience)
		defer cancel()
		out, err := from.node.Do(ctx, func(call env.Call, d mono.Time) env.Local {
			return &env.LocateRequest{Call: call, GUID: g, App: app, Limit: 4, Deadline: d}
		})
		c.judge(servers, out, err)
	})
}

// A search has found a living server if its answer names one, even after dead ones.
const (
	livingFirst = "a living server first"
	livingLater = "a living server after dead ones"
)

// judge counts the result of a search. It ignores the search if the asking node has crashed, or all
// servers that there were when it began.
func (c *churn) judge(servers []*life, out *env.Outcome, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	alive := func(l *life) bool { return !c.dead[l.node.ID()] }
	found := func(r env.Replica) bool { return !c.dead[r.Server] }
	switch {
	case errors.Is(err, p2p.ErrClosed) || !slices.ContainsFunc(servers, alive):
	case err != nil:
		c.answers[err.Error()]++
	case out.Status != env.OK:
		c.answers[out.Status.String()]++
	case found(out.Replicas[0]):
		c.answers[livingFirst]++
	case slices.ContainsFunc(out.Replicas, found):
		c.answers[livingLater]++
	default:
		c.answers["dead servers alone"]++
	}
}

// TestLocatesUnderChurn: half of the hosts crash within any 2 minutes, and each is replaced at once
// by a new one. At least 98 % of the searches for objects with a living server find one. A server
// counts once its publish has been acknowledged. All joins and publishes succeed, unless a crash
// interrupts them.
func TestLocatesUnderChurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := sizetest.Of(15, 24, 60)
		c := newChurn(t, 7, hosts)
		for place := range c.places {
			c.enter(place)
			c.work.Wait()
		}
		c.run()
		asked := 0
		for _, n := range c.answers {
			asked += n
		}
		found := c.answers[livingFirst] + c.answers[livingLater]
		t.Logf("%d hosts, %d crashes in %v: %d of %d locates found a living server (%.2f %%): %v",
			hosts, len(c.dead), churnTime, found, asked, 100*float64(found)/float64(asked), c.answers)
		if len(c.dead) < hosts/3 || asked < int(churnTime/time.Second)*5/2 || 100*found < 98*asked {
			t.Error("want a third as many crashes as hosts, 5 locates in 2 s, and 98 % of them found")
		}
	})
}

// TestManyHostsJoinAtOnce has all hosts but one join through that one at about the same time. Soon
// all are members, and what they publish meanwhile is acknowledged. With this seed, three of them
// are each other's roots. The nodes that handle their joins know that there is a node where each of
// them belongs.
func TestManyHostsJoinAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := sizetest.Of(16, 40, 60)
		c := newChurn(t, 8, hosts)
		c.enter(0)
		c.work.Wait()
		began := time.Now()
		for place := range c.places[1:] {
			c.enter(place + 1)
		}
		c.work.Wait()
		within := time.Since(began)
		t.Logf("%d hosts joined and published within %v", hosts, within)
		if len(c.members) != hosts || within > 15*time.Second {
			t.Errorf("%d members after %v, want %d within 15 s", len(c.members), within, hosts)
		}
		dials, connected := 0, 0
		for _, n := range c.dials() {
			dials += int(n)
		}
		for _, h := range c.hosts {
			connected += len(h.Network().Peers())
		}
		t.Logf("%d dials for %d connected pairs", dials, connected/2)
		if dials > connected/2*9/8 {
			t.Errorf("%d dials for %d connected pairs: want at most an eighth more", dials, connected/2)
		}
	})
}

// run replaces hosts while members search for what others serve.
func (c *churn) run() {
	survives := math.Exp2(-churnTick.Seconds() / churnMedian.Seconds())
	for begin := time.Now(); time.Since(begin) < churnTime; time.Sleep(churnTick) { // bubble: that of the test
		for place := range c.places {
			if c.rng.Float64() > survives {
				c.crash(place)
				c.enter(place)
			}
		}
		c.look()
	}
	c.work.Wait()
}
