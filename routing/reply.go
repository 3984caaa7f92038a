package routing

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Answer sends the reply to a request that this node has consumed, or refuses it, along the path
// that it came. A duplicate of the call gets the same answer.
func (r *Router) Answer(e env.Env, request *wire.Routed, body []byte, why wire.Refusal) {
	reply := &wire.Routed{Body: body, Refusal: why}
	if why == wire.Refusal_REFUSAL_BUSY {
		reply.RetryAfterMs = uint32(r.RetryAfter(e) / time.Millisecond)
	}
	r.conclude(e, request, reply)
}

// Decline refuses a request that this node has consumed because of a limit, and says when there
// may be room.
func (r *Router) Decline(e env.Env, request *wire.Routed, limit wire.Limit, again time.Duration) {
	r.conclude(e, request, &wire.Routed{
		Refusal: wire.Refusal_REFUSAL_LIMIT, Limit: limit, RetryAfterMs: uint32(again / time.Millisecond),
	})
}

// conclude fills in the reply to a request, remembers it and sends it.
func (r *Router) conclude(e env.Env, request, reply *wire.Routed) {
	c := r.calls.add(request.Call, e.Now())
	if c.note == nil {
		c.note = r.asking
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
	r.calls.answer(c, reply)
	r.sendBack(e, reply, request)
}

// meanRetryAfter is the mean time after which a node that was refused as busy may try again.
const meanRetryAfter = time.Second

// RetryAfter draws when a node may try again that is refused because this one is busy: at random,
// so that nodes that were refused together do not come back together, and later while this node is
// slow.
func (r *Router) RetryAfter(e env.Env) time.Duration {
	return env.Jitter(e, r.Stretched(meanRetryAfter))
}

// answeredAgain reports whether m is a duplicate of a call that ended here. If the call has been
// answered, the duplicate gets the same answer.
func (r *Router) answeredAgain(e env.Env, m *wire.Routed) bool {
	c := r.calls.find(m.Call)
	if c != nil && c.reply != nil {
		r.sendBack(e, c.reply, m)
	}
	return c != nil
}

// sendBack sends a reply along the path of request.
func (r *Router) sendBack(e env.Env, reply, request *wire.Routed) {
	out := reply.Copy()
	out.Path, out.HopsLeft = request.Path, wire.MaxHops
	out.Key = r.tables.Self[:]
	if len(request.Path) > 0 {
		out.Key = request.Path[:idspace.Size] // the origin, where to route to if the path is broken
	}
	// The origin waits no longer than that.
	out.DeadlineMs = min(request.DeadlineMs, uint32(r.cfg.Life/time.Millisecond))
	origin := wire.ID(out.Key)
	if reply.Refusal != wire.Refusal_REFUSAL_NONE || !r.goesStraight(request) || !r.mayWait(origin) {
		r.onReply(e, out, r.tables.Self)
		return
	}
	t := &transit{msg: out, from: r.tables.Self, owner: origin, deadline: r.deadline(e, out), path: out.Path}
	out.Path = nil
	r.send(e, t, surrogate.Hop{To: origin})
}

// goesStraight reports whether the reply to a request goes straight to its origin. That has to be a
// neighbor, and not farther than the way by which the request came. A joining node on the way waits
// for the reply, so it has to pass there. So does a refusal: a node that has sent the request twice
// marks it.
func (r *Router) goesStraight(request *wire.Routed) bool {
	switch request.BodyKind {
	case wire.BodyKind_BODY_PUBLISH, wire.BodyKind_BODY_LOCATE, wire.BodyKind_BODY_MESSAGE:
	default:
		return false
	}
	if len(request.Path) <= idspace.Size || request.AwaitedMs != 0 {
		return false
	}
	origin := idspace.ID(request.Path[:idspace.Size])
	rtt, linked := r.links.RTT(origin)
	spent := time.Duration(request.SpentUs) * time.Microsecond
	return linked && !r.links.Suspect(origin) && rtt <= spent && spent < fullLinks
}

// fullLinks is what a request takes where links are full. Then the round trip to the origin may
// have been measured before that, and says nothing.
const fullLinks = time.Second

// onReply takes a reply at this node: to a call that began here, or on its way back. If this node
// has sent the call more than once, it marks a refusal as resent, since another copy may have been
// delivered.
func (r *Router) onReply(e env.Env, m *wire.Routed, from idspace.ID) {
	if m.Refusal != wire.Refusal_REFUSAL_NONE && !m.Resent && r.resent.find(m.Call) != nil {
		m = m.Copy()
		m.Resent = true
	}
	r.noteReturned(e, m)
	switch {
	case len(m.Path) == 0:
		r.noteAnswer(e, m, m.Refusal)
		defer r.sendQueued(e)
		if u := r.upcall(m.BodyKind); u != nil {
			u.OnReply(e, m)
		}
	case m.HopsLeft == 0:
		drop(e, "hop limit", from)
	case !r.mayWait(r.ownerOf(m, from)):
		drop(e, "router full", from)
	default:
		out := m.Copy()
		out.HopsLeft--
		r.sendReply(e, &transit{msg: out, from: from, owner: r.ownerOf(m, from), deadline: r.deadline(e, m)})
	}
}

// sendReply sends a reply to the last node of its path that is not suspected. If none is left, it
// routes the reply to the origin's ID. It changes t.msg, which must not have been sent.
func (r *Router) sendReply(e env.Env, t *transit) {
	rest := t.msg.Path
	if t.path != nil { // the origin has not acknowledged it
		rest, t.path = t.path, nil
	}
	for len(rest) > 0 {
		last := idspace.ID(rest[len(rest)-idspace.Size:])
		rest = rest[:len(rest)-idspace.Size]
		if last != r.tables.Self && !r.links.Suspect(last) && !slices.Contains(t.tried, last) {
			t.msg.Path = rest
			r.send(e, t, surrogate.Hop{To: last})
			return
		}
	}
	origin := wire.ID(t.msg.Key)
	hop := r.step(origin, surrogate.Skip{Tried: t.tried})
	switch {
	case hop.Wait:
		r.park(e, t)
	case hop.Rule == wire.Rule_RULE_ROOT:
		drop(e, "no way back", t.from)
	default:
		t.msg.Path = nil
		if hop.To != origin {
			t.msg.Path = origin[:]
		}
		r.send(e, t, hop)
	}
}

// maxLife bounds how long a peer may ask this node to keep an envelope.
const maxLife = 2 * time.Minute

// deadline returns when this node gives up m, by its own clock.
func (r *Router) deadline(e env.Env, m *wire.Routed) mono.Time {
	life := maxLife
	if m.Reply {
		life = r.cfg.Life // see sendBack
	}
	return e.Now().Add(min(time.Duration(m.DeadlineMs)*time.Millisecond, life))
}
