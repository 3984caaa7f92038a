package messages

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// minAttemptTimeout is the minimum lifetime of an attempt, even if the send's deadline is closer.
const minAttemptTimeout = 100 * time.Millisecond

// maxSaturatedApps is the number of applications that can use all of Config.Sends at the same time.
const maxSaturatedApps = 4

// OnSend starts sending a message.
func (c *Carrier) OnSend(e env.Env, m *env.SendRequest) {
	s := &send{SendRequest: *m, secret: uint64(m.Call)}
	switch {
	case !pointers.Key{App: m.App}.Valid():
		c.deliver(e, s, env.NoHandler)
		return
	case len(m.Payload) > wire.MaxPayload:
		c.deliver(e, s, env.TooLarge)
		return
	case c.perApp[m.App] >= c.cfg.Sends || len(c.sends) >= maxSaturatedApps*c.cfg.Sends || c.sends[m.Call] != nil:
		s.reason = fmt.Sprintf("a node runs at most %d calls per application, and %d in total", c.cfg.Sends, maxSaturatedApps*c.cfg.Sends)
		c.deliver(e, s, env.Busy)
		return
	}
	if s.Deadline == 0 {
		s.Deadline = e.Now().Add(defaultTimeout)
	}
	s.waitUntil = e.Now().Add(s.Deadline.Sub(e.Now()) / 2)
	c.sends[s.Call] = s
	c.perApp[s.App]++
	setTimer(e, timerSend, s.Call, max(s.Deadline.Sub(e.Now()), 0))
	if s.Object {
		c.findServer(e, s)
		return
	}
	s.to.Routers = s.Routers
	c.try(e, s, s.Key)
	c.scheduleRepeat(e, s)
}

// findServer starts a message to an object.
func (c *Carrier) findServer(e env.Env, s *send) {
	self := env.Replica{Server: c.cfg.Self, Measured: true}
	isNearest := s.Zone == "" && !s.hasTried(self) && c.Served.Has(pointers.Key{GUID: s.Key, App: s.App})
	isChosen := !s.Choice.Server.Server.IsZero() && c.Links.LikelySince(e.Now().Add(-s.Choice.Silence), e.Now())
	switch {
	case isChosen && (!isNearest || s.Choice.OverSelf) && !c.hasBetterLane(s):
		s.fromCache = true
		c.tryServer(e, s, s.Choice.Server)
	case isNearest:
		c.onServersFound(e, s, []env.Replica{self})
	case s.Raced && !s.Choice.SkipRace:
		c.race(e, s)
	default:
		c.locate(e, s)
	}
}

// locate starts a lookup of the object's servers. The first lookup for a message returns as soon as
// any node replies with servers. Further lookups run only if none of those is of use, and wait for
// more replies.
func (c *Carrier) locate(e env.Env, s *send) {
	if s.locating {
		return
	}
	s.locating = true
	s.rounds++
	s.atRoots = s.atRoots || len(s.Choice.Declined) > 0
	m := &env.LocateRequest{
		Call: s.Call, For: env.Messages, GUID: s.Key, App: s.App, Zone: s.Zone, Local: s.Local, Within: s.Within,
		Limit: lookupReplicas, ForMessage: true, Traced: s.traced(), Deadline: s.Deadline,
	}
	switch {
	case s.atRoots:
		m.Goal, m.Limit = env.GoalRootList, wire.MaxFound
		// The roots may be out of reach, and the message needs time too.
		m.Deadline = e.Now().Add(min(s.Deadline.Sub(e.Now()), defaultTimeout) / 2)
	case s.rounds > 1:
		m.Goal, m.Limit, m.ForMessage = env.GoalList, wire.MaxFound, false
	case s.Zone == "":
		m.Goal = env.GoalFirst
	default:
		m.Goal = env.GoalNearest
	}
	e.Post(m)
}

// OnLocated handles the result of a lookup, and sends the message to the best untried server.
func (c *Carrier) OnLocated(e env.Env, m *env.Located) {
	s := c.sends[m.Call]
	if s == nil {
		return
	}
	s.locating = false
	if s.call != 0 || s.verifying.call != 0 {
		return
	}
	s.traces = append(s.traces, m.Ways...)
	s.unresponsive = m.Silent
	switch {
	case m.Status == env.OK:
		s.direct = s.direct || m.Iterative
		c.onServersFound(e, s, m.Replicas)
	case len(s.replicas) > 0: // The search for better ones has failed.
		c.tryNextServer(e, s)
	default:
		if len(s.tried) == 0 {
			s.reason, s.lasting = m.Error, m.Lasting
		}
		c.endWithoutServer(e, s, m.Status)
	}
}

// onServersFound sends the message to one of the given servers, or looks for others.
func (c *Carrier) onServersFound(e env.Env, s *send, found []env.Replica) {
	wantsMore := s.Choice.Selector != nil && s.Choice.Selector.Found(found, s.atRoots)
	s.replicas = slices.DeleteFunc(slices.Clone(found), s.hasTried)
	switch {
	case wantsMore && !s.atRoots:
		s.atRoots = true
		c.locate(e, s)
	case len(s.replicas) > 0:
		c.tryNextServer(e, s)
	case s.rounds == 1 && !s.atRoots: // the first reply listed only servers that were already tried
		c.locate(e, s)
	default:
		c.endWithoutServer(e, s, env.Unknown)
	}
}

// endWithoutServer ends a send for which no further server was found. If a server has refused the
// message, that refusal is reported, because it is more informative than the lookup's status.
func (c *Carrier) endWithoutServer(e env.Env, s *send, found env.Status) {
	status := found
	if len(s.Choice.Declined) > 0 {
		status, s.peerBusy, s.reason = env.Busy, true, reasonDeclined
	} else if len(s.tried) > 0 {
		status = statusOf(s.last)
	}
	if s.Within > 0 && status == env.Unknown { // The servers that were found have withdrawn it.
		status = env.NotNearby
	}
	if found == env.Absent {
		c.end(e, s, status)
	} else {
		c.giveUp(e, s, status)
	}
}

// statusOf maps a refusal to the status for the caller. REFUSAL_STALE (this server no longer has
// the object) becomes Unknown, because other servers may still have it.
func statusOf(r wire.Refusal) env.Status {
	if r == wire.Refusal_REFUSAL_STALE {
		return env.Unknown
	}
	return env.StatusOf(r)
}

// tryNextServer sends the message to the best untried server, or starts another lookup.
func (c *Carrier) tryNextServer(e env.Env, s *send) {
	switch {
	case len(s.replicas) > 0:
		r, ok := c.selectServer(s)
		if !ok {
			c.endWithoutServer(e, s, env.Unknown)
			return
		}
		s.replicas = slices.DeleteFunc(s.replicas, func(other env.Replica) bool { return other.Server == r.Server })
		c.tryServer(e, s, r)
	case s.locating || s.rounds < maxRounds:
		c.locate(e, s)
	default:
		c.endWithoutServer(e, s, env.Unknown)
	}
}

// selectServer chooses among the untried servers. It prefers those for which the message need not
// wait. It returns false if none is worth an attempt.
func (c *Carrier) selectServer(s *send) (env.Replica, bool) {
	among := slices.DeleteFunc(slices.Clone(s.replicas), func(r env.Replica) bool { return c.laneIsFull(r.Server, s.App) })
	if len(among) == 0 {
		among = s.replicas
	}
	if s.Choice.Selector == nil {
		return among[0], true
	}
	if i := s.Choice.Selector.Select(among); i >= 0 {
		return among[i], true
	}
	return env.Replica{}, false
}

func (c *Carrier) tryServer(e env.Env, s *send, r env.Replica) {
	s.tried = append(s.tried, r)
	s.to = r
	c.try(e, s, r.Server)
}

// try starts a new attempt to deliver the message to key. A repeated attempt avoids the first hops
// of earlier attempts, because a node on their paths may be dropping the message. The send may end
// before try returns, so the caller must not use s afterwards.
func (c *Carrier) try(e env.Env, s *send, key idspace.ID) {
	s.handlersBusy, s.unverified = false, hopRefusal{}
	if !c.enterLane(e, s, key) {
		return
	}
	call := e.Rand().Uint64()
	if !s.Repeat && !s.Raced { // The call number is the message's ID.
		s.secret, call = call, idOf(call)
	}
	s.attempt = attempt{call: env.Call(call), routed: e.Now(), ttlMs: s.leftMs(e, e.Now())}
	s.course = course{key: key, exact: s.hasDestination(), routers: s.to.Routers, avoided: s.firstHops}
	s.seal = c.sealFor(s, key)
	c.calls[s.call], s.probing = s, false
	c.startPolls(e, s)
	if c.tryDirect(e, s, key) {
		return
	}
	first := c.Router.RouteAround(e, c.envelope(e, s, key), s.firstHops)
	if !s.Object && !first.IsZero() { // Each attempt for an object goes to a different server.
		s.firstHops = append(s.firstHops, first)
	}
}

// envelope builds the envelope for the current attempt. All copies of an attempt have the same call
// number, so that the server delivers only one.
func (c *Carrier) envelope(e env.Env, s *send, key idspace.ID) *wire.Routed {
	body := &wire.AppMessage{App: s.App, Payload: s.Payload, Span: s.Span, Prefix: s.Prefix, WaitMs: s.waitMs(s.routed)}
	if !s.Repeat && !s.Raced {
		body.TtlMs = s.ttlMs
	} else {
		body.Id = idOf(s.secret)
	}
	if s.Object {
		body.Guid, body.Via = s.Key[:], packPath(s.to.Via)
	}
	if s.Signed || (s.seal.box != nil && !c.cfg.Sealer.IsOwnKey()) {
		body.Origin = e.Sign(wire.OriginKind, wire.Pack(c.originOf(body, uint64(s.call), key[:])))
	}
	c.sealMessage(s.seal, body)
	return &wire.Routed{
		Routers:    s.to.Routers,
		Call:       uint64(s.call),
		Key:        key[:],
		BodyKind:   wire.BodyKind_BODY_MESSAGE,
		Body:       wire.Pack(body),
		Exact:      s.Exact || s.Object,
		Explain:    s.traced(),
		DeadlineMs: s.leftMs(e, s.routed),
	}
}

// leftMs returns the remaining lifetime, in milliseconds, of an attempt that began at routed.
func (s *send) leftMs(e env.Env, routed mono.Time) uint32 {
	return milliseconds(max(min(s.Deadline.Add(s.Grace), routed.Add(maxEnvelopeTTL)).Sub(e.Now()), minAttemptTimeout))
}

// waitMs returns for how many milliseconds s outlasts an attempt that began at routed.
func (s *send) waitMs(routed mono.Time) uint32 {
	return milliseconds(s.Deadline.Sub(routed) + s.Grace - maxEnvelopeTTL)
}

// milliseconds converts d for the wire, where the maximum is 49 days.
func milliseconds(d time.Duration) uint32 {
	return uint32(min(max(d.Milliseconds(), 0), math.MaxUint32))
}

// originOf returns the record that authenticates m. The copies of a raced message share one.
func (c *Carrier) originOf(m *wire.AppMessage, call uint64, key []byte) *wire.MessageRecord {
	if m.Race != 0 {
		call, key = m.Race, m.Guid
	}
	return wire.NewMessageRecord(c.cfg.Network, call, key, m.App, m.Payload, m.Scope())
}

// onDeadline ends a send at its deadline.
func (c *Carrier) onDeadline(e env.Env, s *send) {
	switch {
	case s == nil:
	case s.Grace > 0 && (s.call != 0 || len(s.earlier) > 0):
		setTimer(e, timerSend, s.Call, max(s.Deadline.Add(s.Grace).Sub(e.Now()), 0))
		s.Deadline, s.Grace = s.Deadline.Add(s.Grace), 0
	case len(s.tried) > 0 || s.last != wire.Refusal_REFUSAL_NONE:
		c.end(e, s, statusOf(s.last))
	default:
		c.end(e, s, env.TimedOut)
	}
}

// end ends a send that got no reply. If the message may have been delivered, it reports
// MaybeDelivered instead of status.
func (c *Carrier) end(e env.Env, s *send, status env.Status) {
	if status == env.Busy && c.retryInLane(e, s) {
		return
	}
	if s.mayBeDelivered() {
		status = env.MaybeDelivered
	}
	c.remove(e, s)
	c.deliver(e, s, status)
}

func (c *Carrier) remove(e env.Env, s *send) {
	c.leaveLane(e, s)
	c.stopPolls(e, s)
	c.perApp[s.App]--
	if c.perApp[s.App] == 0 {
		delete(c.perApp, s.App)
	}
	delete(c.sends, s.Call)
	delete(c.calls, s.call)
	for _, a := range s.earlier {
		delete(c.calls, a.call)
	}
	stopTimer(e, timerSend, s.Call)
	stopTimer(e, timerRepeat, s.Call)
	stopTimer(e, timerDirect, s.Call)
	stopTimer(e, timerVerify, s.Call)
}

func (c *Carrier) deliver(e env.Env, s *send, status env.Status) {
	o := &env.Outcome{Call: s.Call, Status: status, Replica: s.to, Ways: s.traces, Error: s.reason}
	switch status {
	case env.Busy:
		o.PeerBusy, o.Declined = s.peerBusy, s.declined
		o.RetryAfter = cmp.Or(s.retryAfter, c.Router.RetryAfter(e))
	case env.Absent, env.Unknown:
		o.Silent, o.Lasting = s.unresponsive, s.lasting
	}
	e.Deliver(o)
}
