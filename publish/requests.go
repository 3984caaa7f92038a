package publish

import (
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/placement"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// requests sends the publish requests of single objects, and matches their replies.
type requests struct {
	self      idspace.ID
	space     idspace.Space
	roots     int
	ttl       time.Duration
	router    Router
	placement Placement
	store     *pointers.Store

	nodeRecord *wire.SignedRecord   // accompanies every pointer; see Config.Record
	attempts   map[env.Call]attempt // requests in flight
}

// attempt is a publish request that awaits its reply.
type attempt struct {
	pub   *publication
	salt  int
	tries int // number of times the request was sent
}

// minRequestTimeout is the minimum lifetime of a request, even if the publication's deadline is
// closer.
const minRequestTimeout = 100 * time.Millisecond

// body returns the body of the publish request for one salt.
func (rq *requests) body(e env.Env, pub *publication, salt int) *wire.Publish {
	return &wire.Publish{
		Pointer: pub.signed, Server: rq.nodeRecord, Salt: uint32(salt), Roots: uint32(rq.roots),
		LeftS: uint32(rq.ttl.Seconds()), Pulse: rq.placement.Pulse(e.Now()),
	}
}

// maxRetryDoublings limits the exponential backoff of retries. Retries back off because more
// requests would only worsen congestion.
const maxRetryDoublings = 3

func retryTimer(call env.Call) env.TimerKey {
	return env.TimerKey{Machine: env.Publish, What: timerRetry, N: uint64(call)}
}

// awaitReply registers an attempt under call and starts its retry timer.
func (rq *requests) awaitReply(e env.Env, call env.Call, a attempt) {
	rq.attempts[call] = a
	e.SetTimer(retryTimer(call), retryTimeout<<min(max(a.tries-1, 0), maxRetryDoublings))
}

// endAttempt unregisters an attempt and stops its retry timer.
func (rq *requests) endAttempt(e env.Env, call env.Call) {
	delete(rq.attempts, call)
	e.StopTimer(retryTimer(call))
}

// match ends and returns the attempt that r replies to, with the sequence number that the root
// holds. It reports false if r ends no attempt.
func (rq *requests) match(e env.Env, r *wire.Routed) (a attempt, held pointers.Sequence, ok bool) {
	call := env.Call(r.Call)
	a, ok = rq.attempts[call]
	if !ok {
		return a, held, false
	}
	if r.Refusal != wire.Refusal_REFUSAL_NONE && r.Refusal != wire.Refusal_REFUSAL_LIMIT {
		a.pub.roots[a.salt].invalid = r.Refusal == wire.Refusal_REFUSAL_INVALID
		return a, held, false // keep the attempt, so that it is retried on timeout
	}
	reply := new(wire.PublishReply)
	if r.Refusal == wire.Refusal_REFUSAL_NONE {
		var err error
		if reply, err = wire.Unpack(r.Body, reply); err != nil {
			e.Emit(&env.Dropped{Why: "publish: bad reply"})
			return a, held, false
		}
	}
	rq.endAttempt(e, call)
	return a, pointers.Sequence{Generation: reply.HeldGeneration, Counter: reply.HeldCounter}, true
}

// keepTombstone stores the tombstone of a withdrawal in the local store, unless routing a request
// has already put it there. This matters while this node is disconnected or not a member, when no
// requests are routed. The local tombstone is then passed to the nodes that store the object's
// pointers once they are reachable again.
func (rq *requests) keepTombstone(e env.Env, pub *publication) {
	mine := rq.store.Find(pub.key(pub.objects[0]), rq.self)
	if mine != nil && !pub.sequence.Above(mine.Sequence()) {
		return
	}
	if err := rq.storeLocally(e, pub); err != nil {
		panic(fmt.Sprintf("publish: storing a local tombstone: %v", err)) // cannot happen: this node just signed the record
	}
}

// storeLocally puts the record of pub into the local store under all salts. Package placement
// forwards it from there.
func (rq *requests) storeLocally(e env.Env, pub *publication) error {
	for salt := range rq.roots {
		if _, err := rq.placement.Arrive(e, placement.Arrival{Publish: rq.body(e, pub, salt), From: rq.self}); err != nil {
			return err
		}
	}
	return nil
}
