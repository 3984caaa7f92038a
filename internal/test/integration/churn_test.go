package integration_test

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

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const (
	churnMedian = 2 * time.Minute // median session length; the mean is 173 s
	churnTick   = 250 * time.Millisecond
	// churnServers is the number of nodes that serve each shared object.
	churnServers = 3
	// churnLookupTimeout equals the default timeout of a call without a deadline.
	churnLookupTimeout = 10 * time.Second
)

// churnTime is the duration of the churn phase, between about one and two mean sessions.
var churnTime = sizetest.Of[time.Duration](2, 3, 6) * time.Minute

// churn is an overlay whose hosts crash at random and are replaced immediately.
type churn struct {
	*nodetest.Runtimes
	rng      *rand.Rand
	net      *p2ptest.Net
	sessions []*session     // the current session at each position, including those still joining
	work     sync.WaitGroup // joins, publishes and lookups in flight

	mu      sync.Mutex
	members []*session
	servers map[idspace.ID][]*session // per object, the live servers whose publish was acknowledged
	dead    map[idspace.ID]bool
	results map[string]int // number of lookups by result
}

// session is the lifetime of one host, from its start to its crash. Its node serves one unique
// object and one shared object.
type session struct {
	index   int // index of the host in the simulated network
	node    *p2p.Node
	objects [2]idspace.ID
}

func newChurn(t *testing.T, seed uint64, hosts int) *churn {
	return &churn{
		Runtimes: &nodetest.Runtimes{T: t},
		rng:      rand.New(rand.NewPCG(seed, 7)),
		net:      p2ptest.NewNet(t, p2ptest.Config{Seed: seed, Latency: nodetest.RandomLatency(seed, 10*hosts)}),
		sessions: make([]*session, hosts),
		servers:  map[idspace.ID][]*session{},
		dead:     map[idspace.ID]bool{},
		results:  map[string]int{},
	}
}

// startSession starts a new host at the given position. Its node joins in the background.
func (c *churn) startSession(position int) {
	i := len(c.Nodes)
	shared := 1_000_000 + position%(len(c.sessions)/churnServers)
	l := &session{index: i, node: c.Add(c.net.Host(nodetest.RuntimeHost()), p2p.Config{}), objects: [2]idspace.ID{nodetest.Object(i), nodetest.Object(shared)}}
	c.sessions[position] = l
	seeds := c.seeds()
	c.work.Go(func() { c.joinAndPublish(l, seeds) })
}

// seeds returns up to three random members. They may crash before they are contacted.
func (c *churn) seeds() (infos []peer.AddrInfo) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for range min(3, len(c.members)) {
		infos = append(infos, *host.InfoFromHost(c.Hosts[c.members[c.rng.IntN(len(c.members))].index]))
	}
	return infos
}

// joinAndPublish joins the node of l to the overlay and publishes its objects.
func (c *churn) joinAndPublish(l *session, seeds []peer.AddrInfo) {
	ctx, cancel := context.WithTimeout(c.T.Context(), 30*time.Second)
	defer cancel()
	out, err := l.node.Join(ctx, seeds)
	if !c.succeeded("join", out, err) {
		return
	}
	for _, g := range l.objects {
		out, err := l.node.Do(ctx, func(call env.Call, d mono.Time) env.Local {
			return &env.PublishRequest{Call: call, GUID: g, App: nodetest.EchoApp, Deadline: d}
		})
		if c.succeeded("publish", out, err) {
			c.ifAlive(func() { c.servers[g] = append(c.servers[g], l) }, l)
		}
	}
	c.ifAlive(func() { c.members = append(c.members, l) }, l)
}

// ifAlive calls f with the lock held, unless l has crashed.
func (c *churn) ifAlive(f func(), l *session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.dead[l.node.ID()] {
		f()
	}
}

// succeeded reports whether a call succeeded. Any failure other than the caller's own crash fails
// the test.
func (c *churn) succeeded(what string, out *env.Outcome, err error) bool {
	if err == nil && out.Status == env.OK {
		return true
	}
	if !errors.Is(err, p2p.ErrClosed) {
		c.T.Errorf("%s: %v %v", what, out, err)
	}
	return false
}

// crash stops the host at the given position without a graceful leave.
func (c *churn) crash(position int) {
	l := c.sessions[position]
	same := func(o *session) bool { return o == l }
	c.mu.Lock()
	c.dead[l.node.ID()] = true
	c.members = slices.DeleteFunc(c.members, same)
	for _, g := range l.objects {
		c.servers[g] = slices.DeleteFunc(c.servers[g], same)
	}
	c.mu.Unlock()
	c.net.Crash(l.index)
	h := c.Hosts[l.index]
	c.work.Go(func() { // the network already drops all packets of this host
		l.node.Close()
		h.Close()
	})
}

// startLookup makes a random member look up a random object that only other nodes serve.
func (c *churn) startLookup() {
	c.mu.Lock()
	defer c.mu.Unlock()
	from := c.members[c.rng.IntN(len(c.members))]
	g := c.members[c.rng.IntN(len(c.members))].objects[c.rng.IntN(2)]
	servers := slices.Clone(c.servers[g])
	if len(servers) == 0 || slices.Contains(servers, from) {
		return
	}
	c.work.Go(func() {
		ctx, cancel := context.WithTimeout(c.T.Context(), churnLookupTimeout)
		defer cancel()
		out, err := from.node.Do(ctx, func(call env.Call, d mono.Time) env.Local {
			return &env.LocateRequest{Call: call, GUID: g, App: nodetest.EchoApp, Limit: 4, Deadline: d}
		})
		c.recordResult(servers, out, err)
	})
}

// A lookup counts as successful if it returns a live server, even if dead servers are listed first.
const (
	liveFirst = "live server first"
	liveLater = "live server after dead ones"
)

// recordResult counts the result of a lookup. It ignores the lookup if the requester has crashed,
// or if all servers that existed at its start have crashed.
func (c *churn) recordResult(servers []*session, out *env.Outcome, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	alive := func(l *session) bool { return !c.dead[l.node.ID()] }
	found := func(r env.Replica) bool { return !c.dead[r.Server] }
	if errors.Is(err, p2p.ErrClosed) || !slices.ContainsFunc(servers, alive) {
		return
	}
	switch {
	case err != nil:
		c.results[err.Error()]++
	case out.Status != env.OK:
		c.results[out.Status.String()]++
	case found(out.Replicas[0]):
		c.results[liveFirst]++
	case slices.ContainsFunc(out.Replicas, found):
		c.results[liveLater]++
	default:
		c.results["only dead servers"]++
	}
}

// Half of the hosts crash in any two minutes, and each is replaced immediately. At least 98 % of
// the lookups for objects with a live server must find one. A server counts once its publish has
// been acknowledged. All joins and publishes must succeed, unless the node itself crashes.
func TestLocateUnderChurn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := sizetest.Of(15, 24, 60)
		c := newChurn(t, 7, hosts)
		for position := range c.sessions {
			c.startSession(position)
			c.work.Wait()
		}
		c.run()
		lookups := 0
		for _, n := range c.results {
			lookups += n
		}
		found := c.results[liveFirst] + c.results[liveLater]
		t.Logf("%d hosts, %d crashes in %v: %d of %d lookups found a live server (%.2f %%): %v",
			hosts, len(c.dead), churnTime, found, lookups, 100*float64(found)/float64(lookups), c.results)
		if len(c.dead) < hosts/3 || lookups < int(churnTime/time.Second)*5/2 || 100*found < 98*lookups {
			t.Error("want crashes of at least a third of the hosts, 2.5 lookups per second, and 98 % successful")
		}
	})
}

// All hosts join concurrently through the first one. Within 15 seconds all must be members and have
// their publishes acknowledged. With this random seed, three of the joining nodes are each other's
// roots, and the members that handle their joins already know of a node at each one's position.
func TestJoinManyHostsConcurrently(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		// Close neighbors may dial each other at once. With few hosts, most pairs are such.
		hosts := sizetest.Of(40, 40, 60)
		c := newChurn(t, 8, hosts)
		c.startSession(0)
		c.work.Wait()
		began := time.Now()
		for position := range c.sessions[1:] {
			c.startSession(position + 1)
		}
		c.work.Wait()
		within := time.Since(began)
		t.Logf("%d hosts joined and published within %v", hosts, within)
		if len(c.members) != hosts || within > 15*time.Second {
			t.Errorf("%d members after %v, want %d within 15 s", len(c.members), within, hosts)
		}
		dials, connected := 0, 0
		for _, n := range dialsByReason(c.Runtimes) {
			dials += int(n)
		}
		for _, h := range c.Hosts {
			connected += len(h.Network().Peers())
		}
		t.Logf("%d dials for %d connected pairs", dials, connected/2)
		if dials > connected/2*9/8 {
			t.Errorf("%d dials for %d connected pairs: want at most an eighth more", dials, connected/2)
		}
	})
}

// run crashes and replaces random hosts for churnTime, and starts up to one lookup per tick.
func (c *churn) run() {
	survives := math.Exp2(-churnTick.Seconds() / churnMedian.Seconds())
	for begin := time.Now(); time.Since(begin) < churnTime; time.Sleep(churnTick) { // bubble: virtual time of the calling test
		for position := range c.sessions {
			if c.rng.Float64() > survives {
				c.crash(position)
				c.startSession(position)
			}
		}
		c.startLookup()
	}
	c.work.Wait()
}
