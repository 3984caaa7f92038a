package overlay

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/lru"
	"github.com/tapestry-dolr/tapestry/internal/replicas"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// spreadPolicy regards differences of less than a millisecond as noise.
var spreadPolicy = replicas.Policy{NearFactor: 1.5, NearSlack: time.Millisecond}

const (
	// maxObjects is the number of objects that a chooser tracks.
	maxObjects = 256
	// An object with busyMessages within lookupInterval is looked up at that interval.
	busyMessages   = 8
	lookupInterval = 2 * time.Second
	// serversTTL is how long the result of a lookup is used.
	serversTTL = 2 * lookupInterval
)

// A target is an object, and the zone in which its servers are sought.
type target struct {
	Object pointers.Key
	Zone   string
	Local  bool
}

// A chooser chooses the servers of messages. It is safe for concurrent use.
type chooser struct {
	lookup func(target, func([]env.Replica))

	mu      sync.Mutex
	rng     *rand.Rand
	objects lru.Cache[target, *object]
}

type object struct {
	since    time.Time // start of the current interval
	messages int       // in that interval
	located  time.Time
	near     replicas.Picker[*server] // its servers all count as equally near
	found    []env.Replica            // the result of the last lookup; never modified
}

type server struct {
	env.Replica
	replicas.State
}

// newChooser returns a chooser. lookup must not block. It finds the best servers of a target in the
// background, all with the same zone match and nearest first, and passes them to its callback.
func newChooser(lookup func(target, func([]env.Replica))) *chooser {
	objects, _ := lru.New[target, *object](maxObjects) // Fails only for a size below 1.
	return &chooser{lookup: lookup, rng: rand.New(rand.NewPCG(rand.Uint64(), 0)), objects: objects}
}

// A choice is the server for one call. It is zero unless the object is busy.
type choice struct {
	Server env.Replica
	Sole   bool          // no other server is as near
	Known  []env.Replica // all servers of the last lookup, nearest first; must not be modified

	chooser *chooser
	server  *server
}

// Done must be called when the call has ended.
func (ch choice) Done() {
	if ch.server != nil {
		ch.chooser.mu.Lock()
		defer ch.chooser.mu.Unlock()
		ch.server.Done()
	}
}

// Avoid reports that the server has failed or refused. It is not chosen until the next lookup.
func (ch choice) Avoid() {
	if ch.server != nil {
		ch.chooser.mu.Lock()
		defer ch.chooser.mu.Unlock()
		spreadPolicy.Report(&ch.server.State, time.Now(), replicas.Fatal)
	}
}

// Choose returns the server for a call.
func (c *chooser) Choose(t target) choice {
	c.mu.Lock()
	defer c.mu.Unlock()
	o, ok := c.objects.Get(t)
	if !ok {
		o = new(object)
		c.objects.Add(t, o)
	}
	now := time.Now()
	if now.Sub(o.since) >= lookupInterval {
		o.since = now
		o.messages = 0
	}
	o.messages++
	if o.messages == busyMessages {
		c.lookup(t, func(found []env.Replica) { c.setServers(o, found) })
	}
	if now.Sub(o.located) > serversTTL {
		return choice{}
	}
	s, among := o.near.Pick(now, c.rng, func(*server) bool { return true })
	if among == 0 {
		return choice{}
	}
	return choice{Server: s.Replica, Sole: among == 1, Known: o.found, chooser: c, server: s}
}

// setServers keeps the first server, and those that are known to be about as near.
func (c *chooser) setServers(o *object, found []env.Replica) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var near []*server
	for i, r := range found {
		if i > 0 && (!r.Measured || r.RTT > spreadPolicy.NearLimit(found[0].RTT)) {
			continue
		}
		s := new(server)
		if at := slices.IndexFunc(o.near.Replicas, func(s *server) bool { return s.Server == r.Server && !s.Banned() }); at >= 0 {
			s = o.near.Replicas[at]
		}
		s.Replica = r
		near = append(near, s)
	}
	o.near.Replicas = near
	o.found = found
	o.located = time.Now()
}

// locateForChooser finds the servers among which calls are spread, in the background.
func (n *Node) locateForChooser(t target, report func([]env.Replica)) {
	n.Spawn(func(ctx context.Context) {
		if t.Zone == "" && n.Serves(t.Object) {
			report(nil)
			return
		}
		found, _ := n.Locate(ctx, t.Object, Lookup{Limit: wire.MaxFound, Zone: t.Zone, Local: t.Local}) // Without a result, the core chooses.
		end := slices.IndexFunc(found, func(r env.Replica) bool { return n.zoneMatch(t.Zone, r) != n.zoneMatch(t.Zone, found[0]) })
		if end >= 0 {
			found = found[:end]
		}
		report(found)
	})
}

func (n *Node) zoneMatch(label string, r env.Replica) int {
	at, _ := n.ReplicaOf(r) // An unreadable record has no zone.
	if r.Server == n.Self {
		at.Zone = n.Zone
	}
	match, _ := replicas.ZoneMatch(label, at.Zone)
	return match
}
