package messages

import (
	"bytes"
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/routing"
)

// Router is the part of routing.Router that a Carrier uses.
type Router interface {
	Route(e env.Env, m *wire.Routed)
	RouteVia(e env.Env, m *wire.Routed, first idspace.ID)
	RouteDirect(e env.Env, m *wire.Routed)
	RouteAround(e env.Env, m *wire.Routed, tried []idspace.ID) (first idspace.ID)
	Near(key idspace.ID) []idspace.ID
	Answer(e env.Env, request *wire.Routed, body []byte, why wire.Refusal)
	Stretched(d time.Duration) time.Duration
	RetryAfter(e env.Env) time.Duration
	HasRoom(e env.Env) bool
	Unqueue(call uint64) bool
}

// Links is the part of links.Table that a Carrier uses.
type Links interface {
	AllWithin(rtt time.Duration) bool
	RTT(id idspace.ID) (time.Duration, bool)
	LikelyAlive(id idspace.ID, now mono.Time) bool
	LikelySince(lived, now mono.Time) bool
	Where(id idspace.ID) wire.Coord
	ByPrefix(r wire.ServerRef) (idspace.ID, bool)
}

// Deps holds the dependencies of a Carrier.
type Deps struct {
	// IsClient reports whether this node is a client. If it is nil, the node is a member.
	IsClient func() bool
	// Routers returns the routers of this node. It is called only on a client.
	Routers func() []idspace.ID
	Router  Router
	Links   Links
	Served  *pointers.Served
	Store   *pointers.Store
}

// Carrier is the state machine that sends and receives application messages. It is not safe for
// concurrent use.
type Carrier struct {
	cfg Config
	Deps

	sends     map[env.Call]*send
	calls     map[env.Call]*send // the send to which each attempt belongs, by call number
	polls     map[env.Call]*send // likewise for each poll
	inbound   map[uint64]inbound // messages being handled by the application, by ticket
	perPeer   map[peerApp]int    // number of inbound messages per neighbor and application; no zeros
	perApp    map[string]int     // number of sends per application; no zero entries
	lanes     map[peerApp]*lane
	ticket    uint64 // the last number (ticket) assigned to an inbound message
	started   mono.Time
	seen      seenSet
	canceled  map[uint64]bool            // by message ID: a cancellation may overtake its message
	redirects map[racedCopy]routing.Lead // where this node has sent raced messages
	measuring map[idspace.ID][]env.Call  // the MeasureRequests that wait for a probe, by server
}

var _ routing.Leader = (*Carrier)(nil)

// inbound is a received message that the application is handling.
type inbound struct {
	request  *wire.Routed
	seal     seal    // of the reply; zero unless the message was sealed
	from     peerApp // the previous hop, and the message's application
	id       uint64  // env.Upcall.ID
	weighted bool    // wire.AppReply.Weighted
	deadline mono.Time
	polled   mono.Time // when the message or its last poll arrived
}

// send is the state of a message that originates at this node. Each delivery attempt is a separate
// routed call.
type send struct {
	env.SendRequest
	replicas      []env.Replica // servers not tried yet, best first
	tried         []env.Replica
	rounds        int          // number of lookups so far; if Repeat is set, number of attempts
	last          wire.Refusal // the refusal of the last attempt
	unresponsive  env.Silent   // unresponsive server reported by the last lookup
	indeterminate bool         // a refused attempt may have been delivered anyway
	reason        string       // explains the status, if the send fails
	lasting       bool         // see env.Outcome
	poll          poller
	secret        uint64 // cancels the attempts in flight; see idOf

	fromCache  bool          // the current server is Choice.Server, which no lookup has just confirmed
	atRoots    bool          // the roots have been asked for further servers
	declined   bool          // the handler has declined the last attempt
	retryAfter time.Duration // retry delay suggested by the last busy node
	peerBusy   bool          // another node has refused an attempt as busy

	lane         *lane     // the lane of the current destination, if there is one
	waiting      bool      // the send waits in lane
	waitUntil    mono.Time // when the send stops waiting in a lane
	handlersBusy bool      // the destination has refused the last attempt as busy

	attempt             // the latest attempt; its call is zero if none is in flight
	to      env.Replica // the server of the latest attempt
	traces  []env.Way   // route traces collected so far, if the send is traced

	direct     bool       // dial the server, because intermediate nodes may drop the message
	probing    bool       // the destination is being probed because no reply has come
	verifying  hopRefusal // an intermediate node's refusal, while it is being double-checked
	unverified hopRefusal // one whose probe has timed out, until another server is tried
	locating   bool       // a lookup is in flight
	verified   bool       // a refusal was double-checked; this is done only once per send

	racing    bool         // copies were sent to all roots (see race.go), and no lookup has started
	races     int          // number of times that the copies were sent again
	earlier   []attempt    // earlier attempts and parallel copies that may still get a reply
	firstHops []idspace.ID // first hops used by the attempts toward Key
	due       mono.Time    // when the message is next repeated
}

// attempt is one routed call that tries to deliver a message.
type attempt struct {
	call              env.Call
	course            course
	seal              seal // zero unless the message is sealed
	routed            mono.Time
	ttlMs             uint32 // initial lifetime of its envelope
	twoCopies         bool   // two copies with the same call number are in flight
	copyIndeterminate bool   // one of them has failed, but either may have been delivered
	bypassed          []byte // the trail of the refusal after which a direct copy was sent; or nil
}

// hasTried reports whether the message was already sent to server r. If r is a client and the
// members through which it is reached (r.Routers) have changed, it counts as untried, because it
// may now be reachable.
func (s *send) hasTried(r env.Replica) bool {
	return slices.Contains(s.Choice.Declined, r.Server) || slices.ContainsFunc(s.tried, func(t env.Replica) bool { return t.Server == r.Server && bytes.Equal(t.Routers, r.Routers) })
}

// mayBeDelivered reports whether the message may have reached a handler. This is so if an attempt
// is still unanswered, or if an attempt was refused but a copy of it may have been delivered.
func (s *send) mayBeDelivered() bool { return s.indeterminate || s.call != 0 || len(s.earlier) > 0 }

// isCopy reports whether call is one of the parallel copies of a message with Raced set.
func (s *send) isCopy(call env.Call) bool {
	return s.Raced && slices.ContainsFunc(s.earlier, func(a attempt) bool { return a.call == call })
}

// traced reports whether the caller wants route traces for the message.
func (s *send) traced() bool { return len(s.Span) > 0 }

// The Carrier's timers. TimerKey.N is the call number of a send. For timerInbound it is the ticket
// of a received message instead.
const (
	timerSend uint8 = iota
	timerInbound
	timerRepeat
	timerRotate
	timerDirect
	timerVerify
	timerLane
	timerPoll
)

func setTimer[N ~uint64](e env.Env, what uint8, n N, d time.Duration) {
	e.SetTimer(env.TimerKey{Machine: env.Messages, What: what, N: uint64(n)}, d)
}

func stopTimer[N ~uint64](e env.Env, what uint8, n N) {
	e.StopTimer(env.TimerKey{Machine: env.Messages, What: what, N: uint64(n)})
}

// New returns a Carrier; cfg must be valid.
func New(cfg Config, deps Deps) *Carrier {
	cfg = cfg.withDefaults()
	return &Carrier{
		cfg:       cfg,
		Deps:      deps,
		sends:     make(map[env.Call]*send),
		calls:     make(map[env.Call]*send),
		polls:     make(map[env.Call]*send),
		inbound:   make(map[uint64]inbound),
		perPeer:   make(map[peerApp]int),
		perApp:    make(map[string]int),
		lanes:     make(map[peerApp]*lane),
		canceled:  make(map[uint64]bool),
		redirects: make(map[racedCopy]routing.Lead),
		measuring: make(map[idspace.ID][]env.Call),
		seen:      seenSet{size: maxSeen / 2},
	}
}

// OnTimer handles the expiry of one of the Carrier's timers.
func (c *Carrier) OnTimer(e env.Env, k env.TimerKey) {
	switch s := c.sends[env.Call(k.N)]; k.What {
	case timerSend:
		c.onDeadline(e, s)
	case timerRepeat:
		c.onRepeat(e, s)
	case timerDirect:
		c.onReplyTimeout(e, s)
	case timerVerify:
		c.acceptRefusal(e, s)
	case timerLane:
		c.onLaneTimer(e, s)
	case timerInbound:
		c.onInboundTimer(e, k.N)
	case timerPoll:
		c.onPollTimer(e, s)
	case timerRotate:
		c.seen.rotate(e)
	default:
		panic(fmt.Sprintf("messages: unknown timer %d", k.What))
	}
}

// AppOf returns the application of the attempt with the given call number, so that the router can
// share its congestion window among applications.
func (c *Carrier) AppOf(call uint64) string {
	if s := c.calls[env.Call(call)]; s != nil {
		return s.App
	}
	if c.polls[env.Call(call)] != nil {
		return pollApp
	}
	return cancelApp // Only cancellations are not registered.
}

func (c *Carrier) isClient() bool { return c.IsClient != nil && c.IsClient() }
