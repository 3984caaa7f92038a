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
	// A refusal because of a limit counts as a failure, with two exceptions:
	//   - For a withdrawal: a root without space for the tombstone has no pointer to withdraw.
	//   - For LIMIT_OBJECT: the root already has enough servers, so the object can be found anyway.
	if r.Refusal == wire.Refusal_REFUSAL_LIMIT && !pub.withdrawn && r.Limit != wire.Limit_LIMIT_OBJECT {
		at.refused, at.limit = true, env.LimitOf(r.Limit)
		at.retryAfter = min(time.Duration(r.RetryAfterMs)*time.Millisecond, maxRetryAfter)
	}
}

// maxRetryAfter caps the retry delay that a peer can impose on a publisher.
const maxRetryAfter = time.Hour

// A root may claim to hold a record of this node with a higher sequence number than the current
// one. This happens after a restart with the clock set back, and this node then raises its sequence
// number. The claim is not signed, so it is ignored if it exceeds these bounds. Otherwise a
// malicious root could exhaust the sequence numbers.
const (
	maxGenerationAhead = 10 * 365 * 24 * 3600 // ten years; generations are counted in seconds
	maxCounter         = 1 << 48
)

// republishAbove restarts a publication with a sequence number above held. A root has claimed that
// it already stores a record with the sequence number held.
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
	if o := p.Served.Find(key); o != nil && !pub.withdrawn && o.Sequence() == pub.sequence && !p.survivesFailure(o, env.NotJoined) {
		p.Served.Remove(key)
	}
	for _, w := range slices.Clone(pub.waiters) {
		p.end(e, w, env.NotJoined)
	}
}

// copiesSettled reports whether pub may complete without waiting for the nodes that store extra
// copies of its pointer, off the paths to the roots. A withdrawal must wait until these nodes have
// the tombstone, unless this node is leaving and has no time to wait. A publish waits only while
// no other node has acknowledged it.
func (p *Publisher) copiesSettled(e env.Env, pub *publication) bool {
	if (!pub.withdrawn && !p.onlyLocal(pub)) || pub.settled || pub.leave != nil {
		return true
	}
	mine := p.Store.Find(pub.key(pub.objects[0]), p.cfg.Self)
	return mine == nil || p.Placement.Settled(e, mine)
}

// onlyLocal reports whether a caller waits for a single publish that no other node has answered. In
// a small overlay, a server can be a quorum of its object's roots.
func (p *Publisher) onlyLocal(pub *publication) bool {
	return pub.single != nil && len(pub.waiters) > 0 &&
		!slices.ContainsFunc(pub.roots, func(at rootState) bool { return at.answered && at.id != p.cfg.Self })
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

// refusals lists the roots that refused because of a limit. One node may be the root of several of
// the object's keys. Such a node is listed once per limit, with the shortest retry delay that it
// gave.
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
