// Package choice chooses the server for each message and stream to an object
// (docs/design/messages.md#choosing-a-replica). The policy is that of package replicas. This
// package supplies it with the servers of each object (object.go), their distances (server.go), and
// the results of calls (attempt.go).
//
// Evidence is kept per server and application, which also serves a caller that never calls an
// object twice, and for the servers of each recently used object. Only a call starts a lookup or a
// probe, so an idle chooser costs nothing.
package choice

import (
	"math/rand/v2"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/locate/replicas"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A chooser forgets the least recently used objects, applications and servers beyond these numbers.
const (
	maxObjects = 256
	maxApps    = 64
	maxServers = 1024 // per application
)

// maxIdle is the time after which an object without calls, or a silent server, may be forgotten.
const maxIdle = time.Hour

// A Target is an object, and the zone and distance within which its servers are sought.
type Target struct {
	Object pointers.Key
	Zone   string
	Local  bool
	Within time.Duration
}

// A Network is what a Chooser needs from its node. No method may block or call the Chooser, except
// through report in another goroutine.
type Network interface {
	// List asks the roots for the nearest servers of t. It reports nil if that fails.
	List(t Target, report func([]env.Replica))
	// ListAll is like List, for all servers.
	ListAll(t Target, report func([]env.Replica))
	// Poll is like List, but cheap: it asks one root, with env.GoalPoll.
	Poll(t Target, known []env.Replica, turn uint, timeout time.Duration, report func([]env.Replica))
	// Measure probes a server; see env.MeasureRequest. It may report nothing.
	Measure(server idspace.ID, optional bool, report func(rtt time.Duration, responds bool))
	ZoneOf(env.Replica) string
	WeightOf(env.Replica) int
	IsConnected(env.Replica) bool
	Avoided(app string, server idspace.ID, why replicas.Reason)
}

// A Chooser chooses servers for one node. It, its calls and their attempts are safe for concurrent
// use.
type Chooser struct {
	self    idspace.ID
	network Network

	mu      sync.Mutex
	rng     *rand.Rand
	objects lru.Cache[Target, *object]
	pools   lru.Cache[string, *pool]
}

// New returns a Chooser for the node self.
func New(self idspace.ID, network Network, rng *rand.Rand) *Chooser {
	pools, _ := lru.NewWithEvict(maxApps, func(_ string, p *pool) { p.servers.Purge() })
	return &Chooser{self: self, network: network, rng: rng, objects: lru.MustNew[Target, *object](maxObjects), pools: pools}
}

// A Kind is a kind of call.
type Kind uint8

// The values of Kind.
const (
	Message Kind = iota
	Stream
	// FilteredStream is a stream whose lookups have other options than a zone. Their results suit
	// no other call.
	FilteredStream
)

// Begin starts a call. deadline is that of the response, or zero if it is not known yet.
func (c *Chooser) Begin(t Target, kind Kind, deadline time.Time) *Call {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	o, ok := c.objects.Get(t)
	if !ok {
		o = &object{uses: map[idspace.ID]*use{}}
		c.objects.Add(t, o)
	}
	o.countCall(now)
	if kind == FilteredStream {
		o = &object{usage: o.usage, uses: o.uses}
	}
	return &Call{chooser: c, target: t, kind: kind, began: now, deadline: deadline, object: o, pool: c.poolOf(t.Object.App), busy: o.isBusy(now)}
}

// Forget removes a node that has left or died from the servers of all objects, until a lookup lists
// it again. Otherwise a message could go to its next run while that is still joining.
func (c *Chooser) Forget(id idspace.ID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.expire(time.Now())
	for _, o := range c.objects.Values() {
		if indexOf(o.servers, id) >= 0 {
			o.remove(id)
			o.nearest.began = time.Now().Add(probeInterval - listInterval) // It may be restarting.
		}
	}
}

// expire frees idle objects and servers. Under churn, they would make the heap grow for weeks.
func (c *Chooser) expire(now time.Time) {
	lru.DeleteFunc(c.objects, func(_ Target, o *object) bool { return now.Sub(o.since) > maxIdle })
	for _, p := range c.pools.Values() {
		lru.DeleteFunc(p.servers, func(_ idspace.ID, s *server) bool { return now.Sub(s.heard) > maxIdle })
	}
}

// A pool holds the servers of one application.
type pool struct {
	servers lru.Cache[idspace.ID, *server]
	picker  replicas.Picker[*server] // its replicas are those of the current call; see Call.rank
}

func (c *Chooser) poolOf(app string) *pool {
	p, ok := c.pools.Get(app)
	if !ok {
		p = new(pool)
		p.picker.Policy = replicas.Default
		p.servers, _ = lru.NewWithEvict(maxServers, func(_ idspace.ID, s *server) { s.isEvicted = true })
		p.picker.Avoided = func(s *server, why replicas.Reason) { c.network.Avoided(app, s.id, why) }
		c.pools.Add(app, p)
	}
	return p
}
