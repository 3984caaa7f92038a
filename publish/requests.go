package publish

import (
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/placement"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// single is the extra state of a single-object publication. One request is routed to each of the
// object's roots. Each request stores a pointer at every node on its path, and is retried until the
// root replies.
type single struct {
	signed  *wire.SignedRecord
	until   mono.Time   // no request is retried after this time
	roots   []rootState // indexed by salt
	raised  int         // number of restarts because a root held a higher sequence number
	settled bool        // all nodes with extra copies of the pointer have the tombstone
	// audited is set once an audit was scheduled because a root timed out.
	audited bool
}

// rootState is a publication's state for the root of one salted key.
type rootState struct {
	answered   bool
	id         idspace.ID
	trace      env.Way
	refused    bool
	limit      env.LimitKind // if refused: the limit that was exceeded
	retryAfter time.Duration // if refused: the suggested retry delay; 0 if none was given
	// invalid is set if the root refused the record as invalid. The request is still retried, because
	// the retry may carry a newer address or lease token of this node, and so be accepted.
	invalid bool
}

// maxRaises limits how often a publication restarts with a higher sequence number. Without the
// limit, a root could keep this node busy by always claiming to hold a higher number.
const maxRaises = 3

// beginSingle signs a new record for one object and sends it to all roots. It replaces any running
// publication of the same object.
func (p *Publisher) beginSingle(e env.Env, key pointers.Key, pub *publication) {
	pub.app, pub.objects = key.App, []idspace.ID{key.GUID}
	if pub.single == nil {
		pub.single = new(single)
	}
	if old := p.singles[key]; old != nil {
		p.replace(e, pub, old)
	}
	p.begin(pub)
	p.signSingle(e, pub)
	pub.roots = make([]rootState, p.cfg.Roots)
	pub.until = e.Now().Add(p.cfg.GiveUp)
	for _, w := range pub.waiters {
		w.pub = pub
		pub.until = max(pub.until, w.deadline)
	}
	p.singles[key] = pub
	if o := p.Served.Find(key); o != nil && !pub.withdrawn {
		pub.tallies[0].object = o
		p.Served.SignAlone(o).Sequence = pub.sequence
	}
	for salt := range pub.roots {
		if p.singles[key] != pub {
			break // a synchronous reply ended the publication
		}
		p.request(e, attempt{pub: pub, salt: salt})
	}
	if pub.withdrawn {
		p.keepTombstone(e, pub)
	}
}

// replace ends the publication old in favor of pub. If both are publishes or both are withdrawals,
// the calls waiting for old now wait for pub. Otherwise those calls fail.
func (p *Publisher) replace(e env.Env, pub, old *publication) {
	if pub.leave == nil {
		pub.leave = old.leave
	}
	if old.withdrawn == pub.withdrawn {
		pub.waiters = append(pub.waiters, old.waiters...)
		old.waiters = nil
	}
	p.supersede(e, old)
}

func (p *Publisher) signSingle(e env.Env, pub *publication) {
	rec := p.record(pub)
	rec.Guid = pub.objects[0][:]
	pub.signed = p.sign(e, rec)
}

// keepTombstone stores the tombstone of a withdrawal in the local store, unless routing a request
// has already put it there. This matters while this node is disconnected or not a member, when no
// requests are routed. The local tombstone is then passed to the nodes that store the object's
// pointers once they are reachable again.
func (p *Publisher) keepTombstone(e env.Env, pub *publication) {
	mine := p.Store.Find(pub.key(pub.objects[0]), p.cfg.Self)
	if mine != nil && !pub.sequence.Above(mine.Sequence()) {
		return
	}
	if err := p.storeLocally(e, pub); err != nil {
		panic(fmt.Sprintf("publish: storing a local tombstone: %v", err)) // cannot happen: this node just signed the record
	}
}

// storeLocally puts the record of pub into the local store under all salts. Package placement
// forwards it from there.
func (p *Publisher) storeLocally(e env.Env, pub *publication) error {
	for salt := range p.cfg.Roots {
		if _, err := p.Placement.Arrive(e, placement.Arrival{Publish: p.body(e, pub, salt), From: p.cfg.Self}); err != nil {
			return err
		}
	}
	return nil
}

// body returns the body of the publish request for one salt.
func (p *Publisher) body(e env.Env, pub *publication, salt int) *wire.Publish {
	return &wire.Publish{
		Pointer: pub.signed, Server: p.cfg.Record, Salt: uint32(salt), Roots: uint32(p.cfg.Roots),
		LeftS: uint32(p.cfg.Life.Seconds()), Pulse: p.Placement.Pulse(e.Now()),
	}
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

// request sends the record to the root for a.salt.
func (p *Publisher) request(e env.Env, a attempt) {
	call := env.Call(e.Rand().Uint64())
	a.tries++
	p.awaitReply(e, call, a)
	key := p.cfg.Space.Salted(a.pub.objects[0], a.salt, p.cfg.Roots)
	p.Router.Route(e, &wire.Routed{
		Call: uint64(call), Key: key[:], BodyKind: wire.BodyKind_BODY_PUBLISH, Body: wire.Pack(p.body(e, a.pub, a.salt).Brief()),
		DeadlineMs: uint32(max(a.pub.until.Sub(e.Now()), minRequestTimeout).Milliseconds()),
		Explain:    slices.ContainsFunc(a.pub.waiters, (*waiter).wantsTraces),
	})
}

func (w *waiter) wantsTraces() bool { return w.explain || w.traced }

// maxRetryDoublings limits the exponential backoff of retries. Retries back off because more
// requests would only worsen congestion.
const maxRetryDoublings = 3

func retryTimer(call env.Call) env.TimerKey {
	return env.TimerKey{Machine: env.Publish, What: timerRetry, N: uint64(call)}
}

// awaitReply registers an attempt under call and starts its retry timer.
func (p *Publisher) awaitReply(e env.Env, call env.Call, a attempt) {
	p.attempts[call] = a
	e.SetTimer(retryTimer(call), p.cfg.Retry<<min(max(a.tries-1, 0), maxRetryDoublings))
}

// endAttempt unregisters an attempt and stops its retry timer.
func (p *Publisher) endAttempt(e env.Env, call env.Call) {
	delete(p.attempts, call)
	e.StopTimer(retryTimer(call))
}

// onRetry resends a request that has timed out, if its reply is still needed.
func (p *Publisher) onRetry(e env.Env, call env.Call) {
	a, ok := p.attempts[call]
	delete(p.attempts, call)
	if !ok || !p.needsReply(a) {
		return
	}
	if a.pub.until <= e.Now() {
		p.remove(a.pub)
		p.countWithdrawn(e, a.pub)
		return
	}
	if e.Congested() && a.tries == 1 { // The request is probably still on its way.
		a.tries++
		p.awaitReply(e, call, a)
		return
	}
	if !e.Congested() || a.tries > maxRetryDoublings {
		p.auditUnansweredRoots(e, a.pub)
	}
	p.request(e, a)
}

// needsReply reports whether the reply to attempt a is still needed: the publication is still
// running, and this root has not replied yet.
func (p *Publisher) needsReply(a attempt) bool {
	return p.singles[a.pub.key(a.pub.objects[0])] == a.pub && !a.pub.roots[a.salt].answered
}
