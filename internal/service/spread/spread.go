// Package spread distributes the messages to a busy object among its servers that are about equally
// near.
package spread

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/replicas"
)

// spreadPolicy regards differences of less than a millisecond as noise.
var spreadPolicy = replicas.Policy{NearFactor: 1.5, NearSlack: time.Millisecond}

const (
	// maxObjects is the number of objects that a Chooser tracks.
	maxObjects = 256
	// An object with busyMessages within lookupInterval is looked up at that interval.
	busyMessages   = 8
	lookupInterval = 2 * time.Second
	// serversTTL is how long the result of a lookup is used.
	serversTTL = 2 * lookupInterval
)

// A Target is an object, and the zone in which its servers are sought.
type Target struct {
	Object pointers.Key
	Zone   string
	Local  bool
}

// A Chooser chooses the servers of messages. It is safe for concurrent use.
type Chooser struct {
	lookup func(Target, func([]env.Replica))

	mu      sync.Mutex
	rng     *rand.Rand
	objects *simplelru.LRU[Target, *object]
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

// NewChooser returns a Chooser. lookup must not block. It finds the best servers of a target in the
// background, all with the same zone match and nearest first, and passes them to its callback.
func NewChooser(lookup func(Target, func([]env.Replica))) *Chooser {
	objects, _ := simplelru.NewLRU[Target, *object](maxObjects, nil) // Fails only for a size below 1.
	return &Chooser{lookup: lookup, rng: rand.New(rand.NewPCG(rand.Uint64(), 0)), objects: objects}
}

// A Choice is the server for one call. It is zero unless the object is busy.
type Choice struct {
	Server env.Replica
	Sole   bool          // no other server is as near
	Known  []env.Replica // all servers of the last lookup, nearest first; must not be modified

	chooser *Chooser
	server  *server
}

// Done must be called when the call has ended.
func (ch Choice) Done() {
	if ch.server != nil {
		ch.chooser.mu.Lock()
		defer ch.chooser.mu.Unlock()
		ch.server.Done()
	}
}

// Avoid reports that the server has failed or refused. It is not chosen until the next lookup.
func (ch Choice) Avoid() {
	if ch.server != nil {
		ch.chooser.mu.Lock()
		defer ch.chooser.mu.Unlock()
		spreadPolicy.Report(&ch.server.State, time.Now(), replicas.Fatal)
	}
}

// Choose returns the server for a call.
func (c *Chooser) Choose(t Target) Choice {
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
		return Choice{}
	}
	s, among := o.near.Pick(now, c.rng, func(*server) bool { return true })
	if among == 0 {
		return Choice{}
	}
	return Choice{Server: s.Replica, Sole: among == 1, Known: o.found, chooser: c, server: s}
}

// setServers keeps the first server, and those that are known to be about as near.
func (c *Chooser) setServers(o *object, found []env.Replica) {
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

// ZoneMatch calls [replicas.ZoneMatch].
func ZoneMatch(want, zone string) (match int, within bool) { return replicas.ZoneMatch(want, zone) }
