package routing

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Answer replies to a request that this node has consumed, or refuses it if why is set. The reply
// travels back along the request's path. Duplicates of the request get the same reply.
func (r *Router) Answer(e env.Env, request *wire.Routed, body []byte, why wire.Refusal) {
	reply := r.newReply(e, body, why)
	if why == wire.Refusal_REFUSAL_BUSY && isMessage(request) {
		reply.Limit = wire.Limit_LIMIT_PEER // see wire.Routed.HandlersBusy
	}
	r.completeCall(e, request, reply)
}

func (r *Router) newReply(e env.Env, body []byte, why wire.Refusal) *wire.Routed {
	reply := &wire.Routed{Body: body, Refusal: why}
	if why == wire.Refusal_REFUSAL_BUSY {
		reply.RetryAfterMs = uint32(r.RetryAfter(e) / time.Millisecond)
	}
	return reply
}

// Decline refuses a consumed request because it exceeds the given limit. again is the estimated
// time until capacity is available.
func (r *Router) Decline(e env.Env, request *wire.Routed, limit wire.Limit, again time.Duration) {
	r.completeCall(e, request, &wire.Routed{
		Refusal: wire.Refusal_REFUSAL_LIMIT, Limit: limit, RetryAfterMs: uint32(again / time.Millisecond),
	})
}

// completeCall fills in the envelope fields of reply, caches it for duplicates, and sends it.
func (r *Router) completeCall(e env.Env, request, reply *wire.Routed) {
	c := r.calls.add(request.Call, e.Now())
	if c.note == nil {
		c.note = r.upcallNote
	}
	reply.Call, reply.BodyKind, reply.Reply, reply.Resent = request.Call, request.BodyKind, true, request.Resent
	reply.Trail = append(slices.Clone(request.Path), r.tables.Self[:]...)
	reply.Explain, reply.Notes = request.Explain, request.Notes
	if c.note != nil {
		if c.note.Rule != wire.Rule_RULE_ROOT {
			c.note.Rule = wire.Rule_RULE_POINTER
		}
		c.note.RttUs = 0 // there is no next hop
		if c.arrived != 0 {
			c.note.HeldUs = uint64(e.Now().Sub(c.arrived) / time.Microsecond)
		}
		reply.Notes = appendNote(request.Notes, c.note)
	}
	r.calls.storeReply(c, reply)
	r.sendBack(e, reply, request)
}

// meanRetryAfter is the mean retry delay suggested to a node whose request was refused as busy.
const meanRetryAfter = time.Second

// RetryAfter returns the retry delay to suggest to a node whose request is refused as busy. The
// delay is random, so that nodes refused together do not retry together, and it grows while this
// node is slow.
func (r *Router) RetryAfter(e env.Env) time.Duration {
	return env.Jitter(e, r.Stretched(meanRetryAfter))
}

// handleDuplicate reports whether m duplicates a call that this node has already served. If the
// reply to that call is cached, it is sent again.
func (r *Router) handleDuplicate(e env.Env, m *wire.Routed) bool {
	c := r.calls.find(m.Call)
	if c != nil && c.reply != nil {
		r.sendBack(e, c.reply, m)
	}
	return c != nil
}

// sendBack sends a reply toward the origin of request, either directly or along the request's path.
func (r *Router) sendBack(e env.Env, reply, request *wire.Routed) {
	out := reply.Copy()
	out.Path, out.HopsLeft = request.Path, wire.MaxHops
	out.Key = r.tables.Self[:]
	if len(request.Path) > 0 {
		out.Key = request.Path[:idspace.Size] // the origin: the routing target if the path is broken
	}
	// The origin stops waiting at the request's deadline, so the reply expires then at the latest.
	out.DeadlineMs = min(request.DeadlineMs, uint32(r.cfg.maxTTL(out)/time.Millisecond))
	origin := wire.ID(out.Key)
	if reply.Refusal != wire.Refusal_REFUSAL_NONE || !r.hops.canReplyDirectly(request) || !r.hasQuota(origin) {
		r.onReply(e, out, r.tables.Self, request.App())
		return
	}
	t := &transit{msg: out, from: r.tables.Self, owner: origin, deadline: r.cfg.deadline(e, out), path: out.Path, app: request.App()}
	out.Path = nil
	r.send(e, t, surrogate.Hop{To: origin})
}

// onReply passes a reply to the local state machine if the request originated here, and otherwise
// forwards the reply toward the origin. If this node sent the request more than once, a refusal is
// marked as Resent, because another copy of the request may have been delivered. app is the
// request's application, if it is known.
func (r *Router) onReply(e env.Env, m *wire.Routed, from idspace.ID, app string) {
	if m.Refusal != wire.Refusal_REFUSAL_NONE && !m.Resent && r.resent.find(m.Call) != nil {
		m = m.Copy()
		m.Resent = true
	}
	if refusesMessage(m) {
		r.unacked.stopResending(m.Call, from)
	}
	r.joining.untrackProxied(e, m)
	switch {
	case len(m.Path) == 0:
		r.pacer.onAnswer(e, m, m.Refusal)
		defer r.sendQueued(e)
		if u := r.upcalls.of(m.BodyKind); u != nil {
			u.OnReply(e, m)
		}
	case m.HopsLeft == 0:
		drop(e, "hop limit", from)
	case !r.hasQuota(r.ownerOf(m, from)):
		drop(e, "router full", from)
	default:
		out := m.Copy()
		out.HopsLeft--
		r.sendReply(e, &transit{msg: out, from: from, owner: r.ownerOf(m, from), deadline: r.cfg.deadline(e, m), app: app})
	}
}

// isMessage reports whether m is an application message, or the reply to one.
func isMessage(m *wire.Routed) bool { return m.BodyKind == wire.BodyKind_BODY_MESSAGE }

// refusesMessage reports whether the reply m may make its origin try another server.
func refusesMessage(m *wire.Routed) bool {
	return isMessage(m) && m.Refusal != wire.Refusal_REFUSAL_NONE
}

// sendReply forwards a reply back along its path, skipping nodes that are suspected of failure or
// were already tried. If no node of the path remains, it routes the reply to the origin's ID. It
// modifies t.msg, so the caller must pass a copy that has not been sent.
func (r *Router) sendReply(e env.Env, t *transit) {
	rest := t.msg.Path
	if t.path != nil { // the direct reply was not acknowledged; fall back to the reverse path
		rest, t.path = t.path, nil
	}
	if t.skipped != nil && r.hops.canRetrace(t) {
		rest, t.skipped = t.skipped, nil
	}
	for len(rest) > 0 {
		last := idspace.ID(rest[len(rest)-idspace.Size:])
		if t.skipped == nil && isMessage(t.msg) && r.links.Suspect(last) {
			t.skipped = rest
		}
		rest = rest[:len(rest)-idspace.Size]
		if last != r.tables.Self && !r.links.Suspect(last) && !slices.Contains(t.tried, last) {
			t.msg.Path = rest
			r.send(e, t, surrogate.Hop{To: last})
			return
		}
		if last != r.tables.Self && refusesMessage(t.msg) { // That hop may have sent the request twice.
			t.msg.Resent = true
		}
	}
	origin := wire.ID(t.msg.Key)
	hop := r.hops.step(origin, surrogate.Skip{Tried: t.tried})
	switch {
	case hop.Wait || (isRoot(hop) && t.skipped != nil):
		r.parked.add(e, t) // The skipped node may just be slow, and the request cannot be repeated.
	case isRoot(hop):
		drop(e, "no way back", t.from)
	default:
		t.msg.Path = nil
		if hop.To != origin {
			t.msg.Path = origin[:]
		}
		r.send(e, t, hop)
	}
}

// maxEnvelopeTTL caps the deadline that a peer can set on an envelope.
const maxEnvelopeTTL = 2 * time.Minute

// deadline returns the local time at which this node drops m.
func (c *Config) deadline(e env.Env, m *wire.Routed) mono.Time {
	return e.Now().Add(min(time.Duration(m.DeadlineMs)*time.Millisecond, c.maxTTL(m)))
}

// maxTTL returns the cap on the lifetime of m. The reply to an application message lives as long
// as its caller waits, because it may queue on a slow link and its request cannot be repeated.
func (c *Config) maxTTL(m *wire.Routed) time.Duration {
	if m.Reply && !isMessage(m) {
		return c.TTL
	}
	return maxEnvelopeTTL
}
