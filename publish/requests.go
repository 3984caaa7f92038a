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

// single is what a publication of one object has beside what all have: a request for each salted
// key, which is routed to the root of that key, leaves a pointer at every node on its way, and is
// repeated until the root has answered.
type single struct {
	signed *wire.SignedRecord
	until  mono.Time // no request is repeated after that
	roots  []root    // by salt
	raised int       // how often a higher sequence was met
	known  bool      // holders of copies beside the paths have confirmed the withdrawal
	// surveyed: a look whether the record is at its roots was planned.
	surveyed bool
}

// root is what is known of one root.
type root struct {
	answered bool
	id       idspace.ID
	way      env.Way
	refused  bool
	limit    env.LimitKind // refused: which
	again    time.Duration // refused: when it may have room, 0 if it has not said
	// invalid: it has called the record invalid. It is asked again: its next answer may be another
	// one, for this node may have a new address or token by then.
	invalid bool
}

// maxRaises bounds how often a publication goes above a higher sequence that it meets, so that a
// root that always claims one cannot keep this node busy.
const maxRaises = 3

// beginSingle signs a new record of one object and sends it to all roots. Calls that waited for an
// older record which said the same wait for this one; others are told that it was overtaken.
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
	pub.roots = make([]root, p.cfg.Roots)
	pub.until = e.Now().Add(p.cfg.GiveUp)
	for _, w := range pub.waiters {
		w.pub = pub
		pub.until = max(pub.until, w.deadline)
	}
	p.singles[key] = pub
	if o := p.Served.Find(key); o != nil && !pub.withdrawn {
		pub.answers[0].object = o
		p.Served.SignAlone(o).Sequence = pub.sequence
	}
	for salt := range pub.roots {
		if p.singles[key] != pub {
			break // the router answered at once, and that ended it
		}
		p.request(e, attempt{pub: pub, salt: salt})
	}
	if pub.withdrawn {
		p.keepTombstone(e, pub)
	}
}

// replace moves to a publication what waited for an older one of the same object.
func (p *Publisher) replace(e env.Env, pub, old *publication) {
	if pub.farewell == nil {
		pub.farewell = old.farewell
	}
	if old.withdrawn == pub.withdrawn {
		pub.waiters = append(pub.waiters, old.waiters...)
		old.waiters = nil
	}
	p.overtake(e, old)
}

func (p *Publisher) signSingle(e env.Env, pub *publication) {
	rec := p.record(pub)
	rec.Guid = pub.objects[0][:]
	pub.signed = p.sign(e, rec)
}

// keepTombstone puts the tombstone of a withdrawn object into this node's own store if no request
// has: none leaves while this node is cut off or is no member. The holders of the object's pointers
// hear of the withdrawal from here when they can be reached again.
func (p *Publisher) keepTombstone(e env.Env, pub *publication) {
	mine := p.Store.Find(pub.key(pub.objects[0]), p.cfg.Self)
	if mine != nil && !pub.sequence.Above(mine.Sequence()) {
		return
	}
	if err := p.storeHere(e, pub); err != nil {
		panic(fmt.Sprintf("publish: a tombstone of this node's own: %v", err)) // it was signed just now
	}
}

// storeHere puts a record into this node's own store, under all salts. Package placement passes it
// on.
func (p *Publisher) storeHere(e env.Env, pub *publication) error {
	for salt := range p.cfg.Roots {
		if _, err := p.Placement.Arrive(e, placement.Arrival{Publish: p.body(e, pub, salt), From: p.cfg.Self}); err != nil {
			return err
		}
	}
	return nil
}

// body is what a request tells every node towards one root.
func (p *Publisher) body(e env.Env, pub *publication, salt int) *wire.Publish {
	return &wire.Publish{
		Pointer: pub.signed, Server: p.cfg.Record, Salt: uint32(salt), Roots: uint32(p.cfg.Roots),
		LeftS: uint32(p.cfg.Life.Seconds()), Pulse: p.Placement.Pulse(e.Now()),
	}
}

// attempt is a request that was sent and not answered.
type attempt struct {
	pub   *publication
	salt  int
	tries int // how often it was sent
}

// minLeft is the least time that a request is given, however late it is sent.
const minLeft = 100 * time.Millisecond

// request sends the record to the root of one salt.
func (p *Publisher) request(e env.Env, a attempt) {
	call := env.Call(e.Rand().Uint64())
	a.tries++
	p.expect(e, call, a)
	key := p.cfg.Space.Salted(a.pub.objects[0], a.salt, p.cfg.Roots)
	p.Router.Route(e, &wire.Routed{
		Call: uint64(call), Key: key[:], BodyKind: wire.BodyKind_BODY_PUBLISH, Body: wire.Pack(p.body(e, a.pub, a.salt).Brief()),
		DeadlineMs: uint32(max(a.pub.until.Sub(e.Now()), minLeft).Milliseconds()),
		Explain:    slices.ContainsFunc(a.pub.waiters, (*waiter).wantsWays),
	})
}

func (w *waiter) wantsWays() bool { return w.explain || w.traced }

// maxDoublings bounds how often the wait for an answer doubles. It doubles because more requests do
// not help where links are full.
const maxDoublings = 3

func retryTimer(call env.Call) env.TimerKey {
	return env.TimerKey{Machine: env.Publish, What: timerRetry, N: uint64(call)}
}

// expect waits for the answer to an attempt.
func (p *Publisher) expect(e env.Env, call env.Call, a attempt) {
	p.attempts[call] = a
	e.SetTimer(retryTimer(call), p.cfg.Retry<<min(max(a.tries-1, 0), maxDoublings))
}

// ended forgets an attempt that was answered, or that cannot be.
func (p *Publisher) ended(e env.Env, call env.Call) {
	delete(p.attempts, call)
	e.StopTimer(retryTimer(call))
}

// onRetry repeats an attempt that had no answer in time, if the answer still matters.
func (p *Publisher) onRetry(e env.Env, call env.Call) {
	a, ok := p.attempts[call]
	delete(p.attempts, call)
	switch {
	case !ok: // it was answered
	case !p.awaits(a):
	case a.pub.until <= e.Now():
		p.forget(a.pub)
		p.parted(e, a.pub)
	default:
		p.surveySoon(e, a.pub)
		p.request(e, a)
	}
}

// awaits reports whether the publication of an attempt is under way and still lacks that answer.
func (p *Publisher) awaits(a attempt) bool {
	return p.singles[a.pub.key(a.pub.objects[0])] == a.pub && !a.pub.roots[a.salt].answered
}
