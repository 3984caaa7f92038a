package publish

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// OnReply takes a root's acknowledgement of a request, or why it refuses.
func (p *Publisher) OnReply(e env.Env, r *wire.Routed) {
	call := env.Call(r.Call)
	a, ok := p.attempts[call]
	if !ok {
		return
	}
	if r.Refusal != wire.Refusal_REFUSAL_NONE && r.Refusal != wire.Refusal_REFUSAL_LIMIT {
		a.pub.roots[a.salt].invalid = r.Refusal == wire.Refusal_REFUSAL_INVALID
		return // the attempt stays, and is repeated when it is due
	}
	reply := new(wire.PublishReply)
	if r.Refusal == wire.Refusal_REFUSAL_NONE {
		var err error
		if reply, err = wire.Unpack(r.Body, reply); err != nil {
			e.Emit(&env.Dropped{Why: "publish: bad reply"})
			return
		}
	}
	p.ended(e, call)
	if !p.awaits(a) {
		return
	}
	held := pointers.Sequence{Generation: reply.HeldGeneration, Counter: reply.HeldCounter}
	if held.Above(a.pub.sequence) {
		p.goAbove(e, a, held)
		return
	}
	a.pub.note(e, a.salt, r)
	p.count(a.pub, 0, !a.pub.roots[a.salt].refused)
	p.settle(e, a.pub)
}

// note keeps a root's answer.
func (pub *publication) note(e env.Env, salt int, r *wire.Routed) {
	at := &pub.roots[salt]
	at.answered, at.way = true, env.Way{Hops: r.Notes, Answered: e.Now()}
	if trail := wire.IDs(r.Trail); len(trail) > 0 {
		at.id = trail[len(trail)-1]
	}
	// A root without room for a tombstone has nothing that the tombstone would withdraw. One that has
	// enough servers of the object makes it found without this one.
	if r.Refusal == wire.Refusal_REFUSAL_LIMIT && !pub.withdrawn && r.Limit != wire.Limit_LIMIT_OBJECT {
		at.refused, at.limit = true, env.LimitOf(r.Limit)
		at.again = min(time.Duration(r.RetryAfterMs)*time.Millisecond, maxAgain)
	}
}

// maxAgain bounds for how long a peer may put a publisher off.
const maxAgain = time.Hour

// A node that was restarted with its clock set back meets its own higher sequences. The claim of a
// root is not signed: what no honest past of this node can explain is not believed, so that a lie
// cannot use the sequences up.
const (
	maxAhead   = 10 * 365 * 24 * 3600 // generations are seconds
	maxCounter = 1 << 48
)

// goAbove publishes again under a sequence above the one that a root holds.
func (p *Publisher) goAbove(e env.Env, a attempt, held pointers.Sequence) {
	pub := a.pub
	if pub.raised == maxRaises || held.Generation > p.cfg.Generation+maxAhead || held.Counter > maxCounter {
		e.Emit(&env.Dropped{Why: "publish: sequence not believed"})
		p.expect(e, env.Call(e.Rand().Uint64()), a) // it was no acknowledgement: the root is asked again
		return
	}
	if held.Above(p.last) {
		p.riseTo(held)
	}
	next := &publication{withdrawn: pub.withdrawn, single: &single{raised: pub.raised + 1}}
	p.beginSingle(e, pub.key(pub.objects[0]), next)
}

// OnLost is told that a request could not leave this node. It is repeated when it is due, unless
// this node is no member: then nothing can be placed.
func (p *Publisher) OnLost(e env.Env, r *wire.Routed, why wire.Refusal) {
	a, ok := p.attempts[env.Call(r.Call)]
	if !ok || why != wire.Refusal_REFUSAL_NOT_JOINED {
		return
	}
	p.ended(e, env.Call(r.Call))
	pub := a.pub
	key := pub.key(pub.objects[0])
	if p.singles[key] != pub {
		return
	}
	p.forget(pub)
	p.parted(e, pub)
	if o := p.Served.Find(key); o != nil && !pub.withdrawn && o.Sequence() == pub.sequence && !stays(o, env.NotJoined) {
		p.Served.Remove(key)
	}
	for _, w := range slices.Clone(pub.waiters) {
		p.end(e, w, env.NotJoined)
	}
}

// copiesKnow reports whether all holders of copies that this node has laid beside the paths know of
// a withdrawal. They need not if this node leaves: it has no time.
func (p *Publisher) copiesKnow(e env.Env, pub *publication) bool {
	if !pub.withdrawn || pub.known || pub.farewell != nil {
		return true
	}
	mine := p.Store.Find(pub.key(pub.objects[0]), p.cfg.Self)
	return mine == nil || p.Placement.Settled(e, mine)
}

// invalid counts the roots that do not accept the record.
func (s *single) invalid() (n int) {
	for _, at := range s.roots {
		if !at.answered && at.invalid {
			n++
		}
	}
	return n
}

// explainTo writes into an outcome what the roots have said.
func (s *single) explainTo(w *waiter, o *env.Outcome) {
	for _, at := range s.roots {
		if at.answered && !at.refused {
			o.Placed = append(o.Placed, at.id)
		}
		if w.wantsWays() {
			o.Ways = append(o.Ways, at.way)
		}
	}
	if o.Status == env.Limit {
		o.Refused = s.refusals()
	}
}

// refusals lists who has no room. A node that is several roots stands there once, with the soonest
// time at which it may have room.
func (s *single) refusals() (all []env.Refused) {
	for _, at := range s.roots {
		if !at.refused {
			continue
		}
		i := slices.IndexFunc(all, func(o env.Refused) bool { return o.By == at.id && o.Limit == at.limit })
		switch {
		case i < 0:
			all = append(all, env.Refused{By: at.id, Limit: at.limit, RetryAfter: at.again})
		case at.again > 0:
			all[i].RetryAfter = min(cmp.Or(all[i].RetryAfter, at.again), at.again)
		}
	}
	return all
}
