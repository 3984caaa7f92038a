// Package spread distributes the messages to a busy object among its servers that are about equally
// near. It also has the rules for that choice, which package service applies to connections.
package spread

import (
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
)

// NearLimit returns the highest round-trip time that counts as equal to best. A millisecond is
// added, because smaller differences are noise.
func NearLimit(best time.Duration) time.Duration { return best*3/2 + time.Millisecond }

// LessLoaded applies the power of two choices: of two random candidates, it returns the one with
// the lower load.
func LessLoaded[T any](candidates []T, load func(T) int) T {
	if len(candidates) == 1 {
		return candidates[0]
	}
	i := rand.IntN(len(candidates))
	a, b := candidates[i], candidates[(i+1+rand.IntN(len(candidates)-1))%len(candidates)]
	if load(b) < load(a) {
		return b
	}
	return a
}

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
	objects *simplelru.LRU[Target, *object]
}

type object struct {
	since    time.Time // start of the current interval
	messages int       // in that interval
	located  time.Time
	near     []*server
	found    []env.Replica // the result of the last lookup; never modified
}

type server struct {
	env.Replica
	inFlight int
}

// NewChooser returns a Chooser. lookup must not block. It finds the best servers of a target in the
// background, all with the same zone match and nearest first, and passes them to its callback.
func NewChooser(lookup func(Target, func([]env.Replica))) *Chooser {
	objects, _ := simplelru.NewLRU[Target, *object](maxObjects, nil) // Fails only for a size below 1.
	return &Chooser{lookup: lookup, objects: objects}
}

// A Choice is the server for one call. It is zero unless the object is busy.
type Choice struct {
	Server env.Replica
	Sole   bool          // no other server is as near
	Known  []env.Replica // all servers of the last lookup, nearest first; must not be modified

	chooser *Chooser
	object  *object
	server  *server
}

// Done must be called when the call has ended.
func (ch Choice) Done() {
	if ch.server != nil {
		ch.chooser.mu.Lock()
		defer ch.chooser.mu.Unlock()
		ch.server.inFlight--
	}
}

// Avoid reports that the server has failed or refused. It is not chosen until the next lookup.
func (ch Choice) Avoid() {
	if ch.server != nil {
		ch.chooser.mu.Lock()
		defer ch.chooser.mu.Unlock()
		ch.object.near = slices.DeleteFunc(ch.object.near, func(s *server) bool { return s == ch.server })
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
		o.since, o.messages = now, 0
	}
	o.messages++
	if o.messages == busyMessages {
		c.lookup(t, func(found []env.Replica) { c.setServers(o, found) })
	}
	if now.Sub(o.located) > serversTTL || len(o.near) == 0 {
		return Choice{}
	}
	s := LessLoaded(o.near, func(s *server) int { return s.inFlight })
	s.inFlight++
	return Choice{Server: s.Replica, Sole: len(o.near) == 1, Known: o.found, chooser: c, object: o, server: s}
}

// setServers keeps the first server, and those that are known to be about as near.
func (c *Chooser) setServers(o *object, found []env.Replica) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var near []*server
	for i, r := range found {
		if i > 0 && (!r.Measured || r.RTT > NearLimit(found[0].RTT)) {
			continue
		}
		s := new(server)
		if at := slices.IndexFunc(o.near, func(s *server) bool { return s.Server == r.Server }); at >= 0 {
			s = o.near[at]
		}
		s.Replica = r
		near = append(near, s)
	}
	o.near, o.found, o.located = near, found, time.Now()
}

// ZoneMatch returns the number of leading components that zone shares with the label want, and
// whether zone lies within want.
func ZoneMatch(want, zone string) (match int, within bool) {
	if want == "" {
		return 0, true
	}
	a, b := strings.Split(want, "/"), strings.Split(zone, "/")
	for match < min(len(a), len(b)) && a[match] == b[match] {
		match++
	}
	return match, match == len(a)
}
