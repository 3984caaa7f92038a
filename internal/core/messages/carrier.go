package messages

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	lru "github.com/hashicorp/golang-lru/v2/simplelru"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/routing"
)

// Router is the part of routing.Router that a Carrier uses.
type Router interface {
	Route(e env.Env, m *wire.Routed)
	RouteVia(e env.Env, m *wire.Routed, first idspace.ID)
	RouteAround(e env.Env, m *wire.Routed, tried []idspace.ID) (first idspace.ID)
	Near(key idspace.ID) []idspace.ID
	Answer(e env.Env, request *wire.Routed, body []byte, why wire.Refusal)
	Stretched(d time.Duration) time.Duration
	RetryAfter(e env.Env) time.Duration
	HasRoom(e env.Env) bool
}

// Links is the part of links.Table that a Carrier uses.
type Links interface {
	RTT(id idspace.ID) (time.Duration, bool)
	LikelyAlive(id idspace.ID, now mono.Time) bool
	LikelySince(lived, now mono.Time) bool
	Where(id idspace.ID) wire.Coord
	ByPrefix(r wire.ServerRef) (idspace.ID, bool)
}

// Deps are the tables and machines that a Carrier uses.
type Deps struct {
	Router Router
	Links  Links
	Served *pointers.Served
	Store  *pointers.Store
}

// Carrier is the machine. It is not safe for concurrent use.
type Carrier struct {
	cfg Config
	Deps

	sends   map[env.Call]*send
	calls   map[env.Call]*send // by the calls of their attempts
	inbound map[uint64]inbound // messages that the application has, by ticket
	perPeer map[idspace.ID]int // how many of these came from each neighbor; never zero
	ticket  uint64             // the last one given
	taken   taken
	answers *lru.LRU[pointers.Key, answer]
}

var _ routing.Leader = (*Carrier)(nil)

// inbound is a message that the application has.
type inbound struct {
	request *wire.Routed
	from    idspace.ID
}

// send is a message that begins here. Each attempt to deliver it is a routed call of its own.
type send struct {
	env.SendRequest
	replicas []env.Replica // servers still to be tried, best first
	tried    []env.Replica
	rounds   int          // how many locates were begun, or repetitions
	last     wire.Refusal // of the last attempt
	silent   env.Silent   // of the last locate
	doubt    bool         // an attempt was refused that may have been delivered nevertheless

	located    mono.Time     // when the latest locate has found servers
	remembered bool          // it goes to the server that has answered the last message
	retryAfter time.Duration // what the last node that was busy has said

	attempt             // the latest, with call zero if none is under way
	to      env.Replica // the server that it goes to
	ways    []env.Way   // how attempts went that were answered, if the send is traced

	direct   bool    // attempts go straight to their server: others may drop them
	unheard  bool    // the node of the latest attempt has not answered, and is asked whether it lives
	checking refusal // by another node, while this one finds out whether the message's node lives
	checked  bool    // that was done once

	racing  bool         // copies are under way, and no locate has begun
	races   int          // how often it was raced again
	earlier []attempt    // attempts that were repeated, or copies; they may still be answered
	firsts  []idspace.ID // first hops of the attempts towards Key
	due     mono.Time    // when the message is repeated next
}

// attempt is a routed call.
type attempt struct {
	call   env.Call
	routed mono.Time
	lifeMs uint32 // how long it had then
	twice  bool   // two copies of it are under way, as the same call
	unsure bool   // one of them was refused, and may have been delivered nevertheless
}

// hasTried reports whether the message was sent to a server before. A client whose record names
// other routers counts as a new one: it may be reached now.
func (s *send) hasTried(r env.Replica) bool {
	return slices.ContainsFunc(s.tried, func(t env.Replica) bool { return t.Server == r.Server && bytes.Equal(t.Routers, r.Routers) })
}

// mayBeDelivered reports whether some attempt has no answer yet, or was refused in doubt.
func (s *send) mayBeDelivered() bool { return s.doubt || s.call != 0 || len(s.earlier) > 0 }

// isCopy reports whether a call is a copy of a raced message.
func (s *send) isCopy(call env.Call) bool {
	return s.Raced && slices.ContainsFunc(s.earlier, func(a attempt) bool { return a.call == call })
}

// traced reports whether the caller wants to know which way the message went.
func (s *send) traced() bool { return len(s.Span) > 0 }

// The carrier's timers. N is a call or a ticket.
const (
	timerSend uint8 = iota
	timerInbound
	timerRepeat
	timerTaken
	timerStraight
	timerCheck
)

// New returns a Carrier; cfg must be valid.
func New(cfg Config, deps Deps) *Carrier {
	answers, err := lru.NewLRU[pointers.Key, answer](maxAnswered, nil)
	if err != nil {
		panic(err) // the size is above zero
	}
	cfg = cfg.withDefaults()
	return &Carrier{
		answers: answers,
		cfg:     cfg,
		Deps:    deps,
		sends:   make(map[env.Call]*send),
		calls:   make(map[env.Call]*send),
		inbound: make(map[uint64]inbound),
		perPeer: make(map[idspace.ID]int),
		taken:   taken{size: max(1, cfg.Taken/2)},
	}
}

// OnTimer is called when a timer of this machine is due.
func (c *Carrier) OnTimer(e env.Env, k env.TimerKey) {
	switch k.What {
	case timerSend:
		c.onDeadline(e, env.Call(k.N))
	case timerRepeat:
		c.onRepeat(e, env.Call(k.N))
	case timerStraight:
		c.onSilence(e, env.Call(k.N))
	case timerCheck:
		c.believe(e, c.sends[env.Call(k.N)])
	case timerInbound:
		c.takeBack(e, k.N) // its caller has given up
	case timerTaken:
		c.taken.forget(e)
	default:
		panic(fmt.Sprintf("messages: unknown timer %d", k.What))
	}
}

// Outstanding returns how many sends are under way, and how many messages the application has.
func (c *Carrier) Outstanding() (sends, inbound int) { return len(c.sends), len(c.inbound) }
