package multicast

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// The Caster's timers. TimerKey.N is the key of a multicastState.
const (
	timerBranch  uint8 = iota // the child node TimerKey.Peer has not responded in time
	timerEnd                  // the deadline of the multicast has passed
	timerOpen                 // the neighbor map is now filled, so the multicast can be forwarded
	timerLease                // it is time to check that a caller still waits for the multicast
	timerRelease              // a joining node has waited for bystanderTimeout
)

// Links provides the acknowledgement timeout for each neighbor.
type Links interface {
	Timeout(id idspace.ID) time.Duration
}

// Router reports whether this node is a member, and provides the retry delay for calls refused as
// busy.
type Router interface {
	Active() bool
	RetryAfter(e env.Env) time.Duration
}

// Clients provides the clients of this node that accept multicasts.
type Clients interface {
	All() []idspace.ID
	Has(id idspace.ID) bool
}

// Members provides what this node knows about the members outside its neighbor map.
type Members interface {
	// Candidates returns the nodes that would fill an empty slot, and whose probes are pending.
	Candidates() []idspace.ID
	// Hub returns the neighbor that probably reaches all members, or zero.
	Hub() idspace.ID
	// MaybeCutOff returns the nodes that would fill an empty slot, and count as dead without proof.
	MaybeCutOff(now mono.Time) []idspace.ID
	// Reaches returns a neighbor that relays to id, or zero if there is none or id is not cut off.
	Reaches(id idspace.ID) idspace.ID
	// CanRelay reports whether this node can relay from one node to another.
	CanRelay(from, to idspace.ID) bool
}

// Deps holds the dependencies of a Caster.
type Deps struct {
	Tables  *surrogate.Tables
	Links   Links
	Router  Router
	Clients Clients // may be nil
	Members Members
	Absence *absence.Ledger // may be nil if Clients is
}

// Caster is the multicast state machine. It is not safe for concurrent use.
type Caster struct {
	cfg Config
	Deps

	filledAt   mono.Time // when the neighbor map is assumed to be filled after joining
	lastTicket uint64
	multicasts map[uint64]*multicastState // running and recently ended multicasts, by key
	tickets    map[uint64]*multicastState // multicasts with an upcall pending in the application
	order      []uint64                   // keys of multicasts, oldest first
	running    map[account]int            // number of running multicasts; no entry is zero
}

// multicastState is this node's state for one multicast, or for a subtree of it that this node has
// taken over from a dead node.
type multicastState struct {
	call         uint64
	key          uint64 // the call number; random for a subtree that was taken over
	msg          *wire.Multicast
	level, below int        // the message is forwarded in routing table levels [level, below)
	from         idspace.ID // the parent, which gets the counts; Self at the origin
	via          idspace.ID // the relay to the parent; or zero
	payer        idspace.ID // the neighbor whose quota is charged; Self at the origin
	fromDied     bool       // the parent was declared dead
	otherSenders []peer     // senders of duplicates; they get no counts (see onDuplicate)
	appCall      env.Call   // the application's call; 0 for insertions and remote origins
	deadline     mono.Time
	branches     []*branch
	ticket       uint64 // identifies the pending call to the application; 0 if none
	localDone    bool   // this node's own handling of the message is complete
	postponed    bool   // forwarding is postponed until the neighbor map is filled
	opened       bool   // the message has been forwarded to the slots of the neighbor map
	awaited      bool   // a parent has polled since the last call of checkLease
	overdue      bool   // an insertion that began here has taken bystanderTimeout
	released     bool   // its result has been reported early
	ended        bool
	sum          wire.MulticastAck // the counts so far
	replies      replySet          // the replies so far, if the multicast is a query

	// The remaining fields are used when nodes take over the subtrees of dead nodes; see takeover.go.
	gone      []byte            // packed IDs of dead nodes that were responsible for this subtree
	takenOver []*multicastState // subtrees taken over from dead nodes
	inherited []*multicastState // states whose counts are added to this one's
	into      *multicastState   // the state to which these counts are added; if nil, the parent
}

// newState returns the initial state for the multicast m received from the given node.
func (c *Caster) newState(e env.Env, from peer, m *wire.Multicast) *multicastState {
	return &multicastState{
		call: m.Call, key: m.Call, msg: m, from: from.id, via: from.via, payer: cmp.Or(from.via, from.id),
		deadline: e.Now().Add(c.timeFor(m)), level: int(m.Level), below: math.MaxInt, gone: m.Gone,
	}
}

// appMessage returns the application's announcement or query that s carries. It returns nil if s
// announces a joining node instead.
func (s *multicastState) appMessage() *wire.Announcement {
	return cmp.Or(s.msg.Announcement, s.msg.Question)
}

// New returns a Caster. cfg must be valid.
func New(cfg Config, deps Deps) *Caster {
	return &Caster{
		cfg: cfg, Deps: deps, multicasts: make(map[uint64]*multicastState), tickets: make(map[uint64]*multicastState),
		running: make(map[account]int),
	}
}

// OnTimer handles the expiry of one of the Caster's timers.
func (c *Caster) OnTimer(e env.Env, k env.TimerKey) {
	s := c.multicasts[k.N]
	if s == nil || s.ended {
		if s != nil && k.What == timerEnd {
			s.replies = replySet{} // the parent can no longer poll for the replies
		}
		return
	}
	switch k.What {
	case timerEnd:
		c.expire(e, s)
	case timerLease:
		c.checkLease(e, s)
	case timerRelease:
		s.overdue = true
		c.finish(e, s)
	case timerOpen:
		c.open(e, s)
	default:
		for _, b := range s.branches {
			if b.to == k.Peer && b.state != done { // several branches without a node may share this timer
				c.branchTimeout(e, s, b)
			}
		}
		c.finish(e, s)
	}
}

// OnActivated is called when this node has become a member. Most slots of its neighbor map are
// filled only during the following fillDelay.
func (c *Caster) OnActivated(e env.Env) { c.filledAt = e.Now().Add(fillDelay) }

// OnChanged handles a change of the routing tables. Subtrees for which a removed neighbor was
// responsible are immediately reassigned to other nodes.
func (c *Caster) OnChanged(e env.Env, m *env.Changed) {
	for _, id := range m.Removed {
		c.reassignFrom(e, id, slices.Contains(m.Dead, id))
	}
}

// OnUnreachable handles a former neighbor that can no longer be dialed. The subtrees for which it
// was responsible are reassigned to other nodes, unless a relay reaches it.
func (c *Caster) OnUnreachable(e env.Env, u *env.Unreachable) {
	if !c.Tables.Map.Has(u.Peer) && c.Members.Reaches(u.Peer).IsZero() {
		c.reassignFrom(e, u.Peer, true)
	}
}

// reassignFrom gives the subtrees for which node id is responsible to other nodes, in all
// multicasts. gone is true if the node is dead. Otherwise the node was only displaced from the
// routing table by another neighbor, and may still respond.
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
				s.recordDead(b, id, sent)
			}
			abandoned := gone && b.state != done
			unacknowledged := b.state == sent && !b.late && b.via.IsZero()
			if b.kind != clientBranch && !s.relaysInsertion(b) && b.to == id && (abandoned || unacknowledged) {
				c.replaceNode(e, s, b, gone)
			}
		}
		c.finish(e, s)
	}
}
