package multicast

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// The timers of this package.
const (
	timerBranch uint8 = iota // the branch of call N at Peer has not answered
	timerEnd                 // the deadline of call N
	timerOpen                // this node's map is filled, so that it can pass call N on
)

// Links knows how long a neighbor may take to answer.
type Links interface {
	Timeout(id idspace.ID) time.Duration
}

// Router knows whether this node is a member, and when a busy one has room again.
type Router interface {
	Active() bool
	RetryAfter(e env.Env) time.Duration
}

// Deps are what a Caster uses of the packages below.
type Deps struct {
	Tables *surrogate.Tables
	Links  Links
	Router Router
}

// Caster is the machine. It is not safe for concurrent use.
type Caster struct {
	cfg Config
	Deps

	settled    mono.Time // when the map of this node is filled, after it has joined
	lastTicket uint64
	multicasts map[uint64]*multicastState // by key, under way or remembered
	tickets    map[uint64]*multicastState // what is in the application's hands
	order      []uint64                   // the keys of multicasts, oldest first
	perPeer    map[idspace.ID]int         // calls under way, by the neighbor that they came from
}

// multicastState is what this node keeps of one multicast, or of a part that it has taken over.
type multicastState struct {
	call         uint64
	key          uint64 // the call, or a number of its own if the part was taken over
	msg          *wire.Multicast
	level, below int          // this node passes it on in its rows from level on, up to the one before below
	from         idspace.ID   // the node that gets the sums; Self if the multicast began here
	fromDied     bool         // from was found dead
	otherSenders []idspace.ID // they sent it too, and only hear when this node's own part is done
	appCall      env.Call     // of the application; 0 if it is an insertion or began elsewhere
	deadline     mono.Time
	branches     []*branch
	ticket       uint64 // of the announcement that the application handles, 0 if there is none
	ownPartDone  bool   // the application or membership has finished with it here
	unopened     bool   // it waits until this node's map is filled
	ended        bool
	sum          wire.MulticastAck // the counts so far
	answers      answers           // to a question

	// See takeOver.
	gone      []byte            // dead nodes that had this part of the tree before (wire.Multicast)
	takenOver []*multicastState // parts of dead nodes that this one has taken over
	inherited []*multicastState // parts whose sums are added to this one's
	into      *multicastState   // the part to which these sums are added, nil if they go to from
}

// newState returns the state of a multicast that comes from a node.
func (c *Caster) newState(e env.Env, from idspace.ID, m *wire.Multicast) *multicastState {
	return &multicastState{
		call: m.Call, key: m.Call, msg: m, from: from, deadline: e.Now().Add(c.timeFor(m)),
		level: int(m.Level), below: math.MaxInt, gone: m.Gone,
	}
}

// toApplications is the message if it is for applications; nil if it is an insertion.
func (s *multicastState) toApplications() *wire.Announcement {
	return cmp.Or(s.msg.Announcement, s.msg.Question)
}

// New returns a Caster. cfg must be valid.
func New(cfg Config, deps Deps) *Caster {
	return &Caster{
		cfg: cfg, Deps: deps, multicasts: make(map[uint64]*multicastState), tickets: make(map[uint64]*multicastState),
		perPeer: make(map[idspace.ID]int),
	}
}

// OnTimer takes back a timer that this machine set.
func (c *Caster) OnTimer(e env.Env, k env.TimerKey) {
	s := c.multicasts[k.N]
	if s == nil || s.ended {
		if s != nil && k.What == timerEnd {
			s.answers = answers{} // nobody asks for them any more
		}
		return
	}
	switch k.What {
	case timerEnd:
		c.expire(e, s)
		return
	case timerOpen:
		c.open(e, s)
		return
	}
	for _, b := range s.branches {
		if b.to == k.Peer && b.state != done { // those that wait for somebody share a timer
			c.branchTimeout(e, s, b)
		}
	}
	c.finish(e, s)
}

// OnActivated is told when this node has become a member. It hears of the nodes for most slots of
// its map only then.
func (c *Caster) OnActivated(e env.Env) { c.settled = e.Now().Add(c.cfg.Fill) }

// OnChanged gives the branches of neighbors that have gone to others at once.
func (c *Caster) OnChanged(e env.Env, m *env.Changed) {
	for _, id := range m.Removed {
		c.reassignFrom(e, id, slices.Contains(m.Dead, id))
	}
}

// OnUnreachable does the same for a node that left the tables earlier and can no longer be asked.
func (c *Caster) OnUnreachable(e env.Env, u *env.Unreachable) {
	if !c.Tables.Map.Has(u.Peer) {
		c.reassignFrom(e, u.Peer, true)
	}
}

// reassignFrom gives a node's branches in all multicasts to others. If another neighbor has only
// replaced the node in the tables, it may still answer.
func (c *Caster) reassignFrom(e env.Env, id idspace.ID, gone bool) {
	for _, call := range slices.Clone(c.order) {
		s := c.multicasts[call]
		if gone && s.from == id {
			s.fromDied = true
		}
		if s.ended {
			continue
		}
		for _, b := range s.branches {
			if gone && b.slow == id {
				b.slow = idspace.ID{}
				s.noteDead(b, id, asked)
			}
			if b.to == id && (gone && b.state != done || b.state == asked && !b.late) {
				c.giveUp(e, s, b, gone)
			}
		}
		c.finish(e, s)
	}
}

// register remembers a multicast, and forgets the oldest one that has ended if there is no room.
// It reports whether there was room.
func (c *Caster) register(s *multicastState) bool {
	if len(c.order) >= c.cfg.Calls && !c.forget() {
		return false
	}
	if s.from != c.cfg.Self {
		if c.perPeer[s.from] >= c.cfg.PerPeer {
			return false
		}
		c.countPeer(s.from, 1)
	}
	c.multicasts[s.key] = s
	c.order = append(c.order, s.key)
	return true
}

// countPeer counts a call that came from a neighbor, or one less.
func (c *Caster) countPeer(id idspace.ID, by int) {
	if c.perPeer[id] += by; c.perPeer[id] == 0 {
		delete(c.perPeer, id)
	}
}

// forget drops the oldest multicast that has ended.
func (c *Caster) forget() bool {
	for i, call := range c.order {
		if c.multicasts[call].ended {
			delete(c.multicasts, call)
			c.order = slices.Delete(c.order, i, i+1)
			return true
		}
	}
	return false
}
