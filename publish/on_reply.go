package publish

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// OnReply handles a root's acknowledgement or refusal of a publish request.
func (p *Publisher) OnReply(e env.Env, r *wire.Routed) {
	call := env.Call(r.Call)
	a, ok := p.attempts[call]
	if !ok {
		return
	}
	if r.Refusal != wire.Refusal_REFUSAL_NONE && r.Refusal != wire.Refusal_REFUSAL_LIMIT {
		a.pub.roots[a.salt].invalid = r.Refusal == wire.Refusal_REFUSAL_INVALID
		return // keep the attempt, so that it is retried on timeout
	}
	reply := new(wire.PublishReply)
	if r.Refusal == wire.Refusal_REFUSAL_NONE {
		var err error
		if reply, err = wire.Unpack(r.Body, reply); err != nil {
			e.Emit(&env.Dropped{Why: "publish: bad reply"})
			return
		}
	}
	p.endAttempt(e, call)
	if !p.needsReply(a) {
		return
	}
	held := pointers.Sequence{Generation: reply.HeldGeneration, Counter: reply.HeldCounter}
	if held.Above(a.pub.sequence) {
		p.republishAbove(e, a, held)
		return
	}
	a.pub.recordReply(e, a.salt, r)
	p.count(a.pub, 0, !a.pub.roots[a.salt].refused)
	p.evaluate(e, a.pub)
}

// recordReply stores the reply r of the root for salt.
func (pub *publication) recordReply(e env.Env, salt int, r *wire.Routed) {
	at := &pub.roots[salt]
	at.answered, at.trace = true, env.Way{Hops: r.Notes, Answered: e.Now()}
	if trail := wire.IDs(r.Trail); len(trail) > 0 {
		at.id = trail[len(trail)-1]
	}
	// Two limit refusals count as success. A root that has no space for a tombstone has no pointer to
	// withdraw. A root that already has enough servers for the object keeps it findable without this
	// server.
	if r.Refusal == wire.Refusal_REFUSAL_LIMIT && !pub.withdrawn && r.Limit != wire.Limit_LIMIT_OBJECT {
		at.refused, at.limit = true, env.LimitOf(r.Limit)
		at.retryAfter = min(time.Duration(r.RetryAfterMs)*time.Millisecond, maxRetryAfter)
	}
}

// maxRetryAfter caps the retry delay that a peer can impose on a publisher.
const maxRetryAfter = time.Hour

// A node restarted with its clock set back may find that roots hold higher sequences of its own. A
// root's claim is not signed, so claims beyond these bounds are rejected. Otherwise a malicious
// root could exhaust the sequence space.
const (
	maxGenerationAhead = 10 * 365 * 24 * 3600 // ten years; generations are counted in seconds
	maxCounter         = 1 << 48
)

// republishAbove restarts a publication with a sequence above held, which a root claims to store.
func (p *Publisher) republishAbove(e env.Env, a attempt, held pointers.Sequence) {
	pub := a.pub
	if pub.raised == maxRaises || held.Generation > p.cfg.Generation+maxGenerationAhead || held.Counter > maxCounter {
		e.Emit(&env.Dropped{Why: "publish: sequence not believed"})
		p.awaitReply(e, env.Call(e.Rand().Uint64()), a) // not an acknowledgement, so retry the root on timeout
		return
	}
	if held.Above(p.last) {
		p.raiseSequence(held)
	}
	next := &publication{withdrawn: pub.withdrawn, single: &single{raised: pub.raised + 1}}
	p.beginSingle(e, pub.key(pub.objects[0]), next)
}

// OnLost handles a request that could not be sent. The request is retried on timeout, unless this
// node is not a member, in which case the publication fails.
func (p *Publisher) OnLost(e env.Env, r *wire.Routed, why wire.Refusal) {
	a, ok := p.attempts[env.Call(r.Call)]
	if !ok || why != wire.Refusal_REFUSAL_NOT_JOINED {
		return
	}
	p.endAttempt(e, env.Call(r.Call))
	pub := a.pub
	key := pub.key(pub.objects[0])
	if p.singles[key] != pub {
		return
	}
	p.remove(pub)
	p.countWithdrawn(e, pub)
	if o := p.Served.Find(key); o != nil && !pub.withdrawn && o.Sequence() == pub.sequence && !survivesFailure(o, env.NotJoined) {
		p.Served.Remove(key)
	}
	for _, w := range slices.Clone(pub.waiters) {
		p.end(e, w, env.NotJoined)
	}
}

// copiesSettled reports whether pub need not wait for the holders of this node's off-path pointer
// copies. Only a withdrawal waits, until they have its tombstone. A leaving node has no time to
// wait.
func (p *Publisher) copiesSettled(e env.Env, pub *publication) bool {
	if !pub.withdrawn || pub.settled || pub.leave != nil {
		return true
	}
	mine := p.Store.Find(pub.key(pub.objects[0]), p.cfg.Self)
	return mine == nil || p.Placement.Settled(e, mine)
}

// invalid counts the roots that have refused the record as invalid and not accepted it since.
func (s *single) invalid() (n int) {
	for _, at := range s.roots {
		if !at.answered && at.invalid {
			n++
		}
	}
	return n
}

// fillOutcome adds the roots' replies to the outcome o for waiter w.
func (s *single) fillOutcome(w *waiter, o *env.Outcome) {
	for _, at := range s.roots {
		if at.answered && !at.refused {
			o.Placed = append(o.Placed, at.id)
		}
		if w.wantsTraces() {
			o.Ways = append(o.Ways, at.trace)
		}
	}
	if o.Status == env.Limit {
		o.Refused = s.refusals()
	}
}

// refusals lists the roots that refused because of a limit. A node that is the root for several
// salts is listed once per limit, with its shortest retry delay.
func (s *single) refusals() (all []env.Refused) {
	for _, at := range s.roots {
		if !at.refused {
			continue
		}
		i := slices.IndexFunc(all, func(o env.Refused) bool { return o.By == at.id && o.Limit == at.limit })
		switch {
		case i < 0:
			all = append(all, env.Refused{By: at.id, Limit: at.limit, RetryAfter: at.retryAfter})
		case at.retryAfter > 0:
			all[i].RetryAfter = min(cmp.Or(all[i].RetryAfter, at.retryAfter), at.retryAfter)
		}
	}
	return all
}
