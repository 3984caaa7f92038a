package publish

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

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
