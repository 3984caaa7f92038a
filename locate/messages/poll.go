package messages

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A sender with a long deadline polls the node that handles its message
// (docs/design/messages.md#long-calls). The polls tell the sender when that node has died or
// restarted, and tell that node that the sender still waits.
//
// A partition that outlasts maxMisses polls ends the call as maybe delivered, although the handler
// may still finish. A lost reply is not sent again, so its call ends two minutes later.

const (
	// pollApp is the reserved application of polls.
	pollApp = builtinAppPrefix + "poll"
	// The time from the result of one poll to the next poll, normally and after a miss.
	pollInterval, pollRetryDelay = 5 * time.Second, 2 * time.Second
	// pollTimeout is how long a sender waits for the result of a poll.
	pollTimeout = 10 * time.Second
	// maxMisses is the number of polls that must find the destination gone. maxSearchMisses replaces
	// it while the sender does not know which node has the message.
	maxMisses, maxSearchMisses = 3, 12
	// maxNewRoots is the number of roots past which a poll looks for an earlier one.
	maxNewRoots = 3
	// pollSize is the size of a poll: the message's ID, its age in milliseconds, and flags.
	pollSize       = 8 + 4 + 1
	pollFromClient = 1
)

// The first byte of the reply to a poll.
const (
	progressUnknown byte = iota
	progressRunning
	progressFinished
	progressRestarted // the node has started after the message was sent
)

// poller is the state of the polls of one send.
type poller struct {
	active    bool
	call      env.Call   // the poll in flight, or zero
	node      idspace.ID // the node that has the message; zero while that is unknown
	routers   []byte     // its routers, if it is a client
	excluded  []byte     // roots of the key that do not have the message
	direct    bool       // the last poll was sent straight to node
	misses    int
	began     mono.Time
	confirmed mono.Time // when the handler was last known to run, or else began
}

// startPolls starts the polls for a new attempt, unless its deadline is near anyway. The attempts
// of a repeated message share their polls.
func (c *Carrier) startPolls(e env.Env, s *send) {
	if s.Repeat && s.poll.active {
		return
	}
	c.stopPolls(e, s)
	if s.Deadline.Sub(e.Now()) <= defaultTimeout {
		return
	}
	s.poll = poller{active: true, routers: s.to.Routers, began: e.Now(), confirmed: e.Now()}
	if s.hasDestination() {
		s.poll.node = s.destination()
	}
	setTimer(e, timerPoll, s.Call, pollInterval)
}

func (c *Carrier) stopPolls(e env.Env, s *send) {
	if s.poll.active {
		delete(c.polls, s.poll.call)
		stopTimer(e, timerPoll, s.Call)
		s.poll = poller{}
	}
}

// onPollTimer sends the next poll, or gives up.
func (c *Carrier) onPollTimer(e env.Env, s *send) {
	switch {
	case s == nil:
	case s.call == 0 && !s.Repeat: // between two attempts
		setTimer(e, timerPoll, s.Call, pollInterval)
	case e.Now().Sub(s.poll.confirmed) > handlerLease:
		c.onHandlerLost(e, s, "no sign of the handler for two minutes")
	default:
		c.sendPoll(e, s)
	}
}

func (c *Carrier) sendPoll(e env.Env, s *send) {
	p := &s.poll
	unanswered := p.call != 0
	delete(c.polls, p.call)
	p.call = env.Call(e.Rand().Uint64())
	c.polls[p.call] = s
	setTimer(e, timerPoll, s.Call, pollTimeout)
	key := p.node
	if key.IsZero() {
		key = s.Key
	}
	r := &wire.Routed{
		Call: uint64(p.call), Key: key[:], Exact: !p.node.IsZero(), Routers: p.routers, Excluded: p.excluded,
		BodyKind: wire.BodyKind_BODY_MESSAGE, Body: wire.Pack(&wire.AppMessage{App: pollApp, Payload: c.encodePoll(e, s)}),
		DeadlineMs: milliseconds(pollTimeout),
	}
	if c.mustGoDirect(s) {
		c.Router.RouteDirect(e, r)
		return
	}
	if r.Exact && key != c.cfg.Self && (p.misses == 1 || unanswered) && !p.direct { // A hop may be at fault.
		p.direct = true
		c.Router.RouteVia(e, r, key)
		return
	}
	p.direct = false
	c.Router.Route(e, r)
}

func (c *Carrier) encodePoll(e env.Env, s *send) []byte {
	b := binary.BigEndian.AppendUint64(nil, idOf(s.secret))
	b = binary.BigEndian.AppendUint32(b, milliseconds(e.Now().Sub(s.poll.began)))
	if c.isClient() {
		return append(b, pollFromClient)
	}
	return append(b, 0)
}

// onPollResult handles the reply r to a poll of s, or the refusal why.
func (c *Carrier) onPollResult(e env.Env, s *send, r *wire.Routed, why wire.Refusal) {
	p := &s.poll
	delete(c.polls, p.call)
	p.call = 0
	missed := false
	switch why {
	case wire.Refusal_REFUSAL_NONE:
		missed = p.applyReply(e, r)
	case wire.Refusal_REFUSAL_BUSY:
	default:
		missed = true
		p.excluded = nil
	}
	if !missed {
		setTimer(e, timerPoll, s.Call, pollInterval)
		return
	}
	p.misses++
	setTimer(e, timerPoll, s.Call, pollRetryDelay)
	if p.misses >= maxSearchMisses || (p.misses >= maxMisses && !p.node.IsZero()) {
		c.onHandlerLost(e, s, "the destination has failed, restarted or become unreachable")
	}
}

// applyReply records the reply to a poll, and reports whether it counts as a miss.
func (p *poller) applyReply(e env.Env, r *wire.Routed) (missed bool) {
	m, err := wire.Unpack(r.Body, new(wire.AppReply))
	if err != nil || len(m.Payload)%idspace.Size != 1 || len(m.Payload) > 1+wire.MaxRouters*idspace.Size || len(r.Trail) == 0 {
		return true
	}
	from := replier(r)
	progress := m.Payload[0]
	switch {
	case progress == progressRunning:
		p.confirmed = e.Now()
	case progress == progressFinished: // The reply may still be queued on a slow link.
	case p.node.IsZero(): // The root may have changed since the message was delivered.
		p.excluded = slices.Concat(p.excluded, from[:])
		if len(p.excluded) > maxNewRoots*idspace.Size {
			p.excluded = nil
		}
		return true
	case progress == progressRestarted:
		return true
	}
	p.node = cmp.Or(p.node, from)
	p.routers = m.Payload[1:]
	p.excluded = nil
	p.misses = 0
	return false
}

// onHandlerLost handles a send that can no longer expect a reply from its destination.
func (c *Carrier) onHandlerLost(e env.Env, s *send, reason string) {
	switch {
	case s.Repeat:
		c.stopPolls(e, s)
		s.rounds = 0
		c.repeatIn(e, s, 0)
	case s.call != 0:
		c.stopPolls(e, s)
		s.reason = reason
		c.dropAttempt(s, s.call, true)
		c.giveUp(e, s, env.MaybeDelivered)
	}
}

// handles reports whether a handler is running for the message that a poll asks about.
func (c *Carrier) handles(poll *env.Upcall) bool {
	if len(poll.Payload) < pollSize {
		return false
	}
	for _, in := range c.inbound { // unordered: any match suffices
		if in.id == binary.BigEndian.Uint64(poll.Payload) && c.origin(in.request) == poll.From {
			return true
		}
	}
	return false
}

// answerPoll replies to the poll r, and renews the leases of the message's handlers.
func (c *Carrier) answerPoll(e env.Env, r *wire.Routed, u *env.Upcall) {
	if len(u.Payload) < pollSize || (r.Exact && u.Key != c.cfg.Self) {
		c.Router.Answer(e, r, nil, wire.Refusal_REFUSAL_NO_ROUTE)
		return
	}
	id := binary.BigEndian.Uint64(u.Payload)
	age := time.Duration(binary.BigEndian.Uint32(u.Payload[8:])) * time.Millisecond
	progress := progressUnknown
	if age > e.Now().Sub(c.started) {
		progress = progressRestarted
	} else if c.seen.has(id) {
		progress = progressFinished
	}
	for ticket, in := range c.inbound { // unordered: each entry is updated independently
		if in.id != id || c.origin(in.request) != u.From {
			continue
		}
		progress = progressRunning
		in.polled = e.Now()
		if u.Payload[pollSize-1]&pollFromClient != 0 { // Only its current routers lead to a client.
			in.request = in.request.Copy()
			in.request.Path = r.Path
		}
		c.inbound[ticket] = in
	}
	reply := []byte{progress}
	if c.isClient() {
		routers := c.Routers()
		reply = append(reply, wire.PackIDs(routers[:min(len(routers), wire.MaxRouters)])...)
	}
	c.Router.Answer(e, r, wire.Pack(&wire.AppReply{Payload: reply}), wire.Refusal_REFUSAL_NONE)
}

// onInboundTimer stops waiting for a handler if its deadline has passed or its lease has expired.
func (c *Carrier) onInboundTimer(e env.Env, ticket uint64) {
	in := c.inbound[ticket]
	if left := min(in.deadline, in.polled.Add(handlerLease)).Sub(e.Now()); left > 0 {
		setTimer(e, timerInbound, ticket, left)
		return
	}
	c.removeInbound(e, ticket)
	if e.Now() < in.deadline {
		e.Deliver(&env.Abandoned{For: env.Messages, Ticket: ticket})
	}
}
