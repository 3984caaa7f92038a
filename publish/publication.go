package publish

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// publication tracks a record signed by this node until the roots of its objects have replied. The
// record states that this node serves the objects or, if withdrawn is set, no longer does.
//
//	begin ──► in flight ──► decided: each object has a quorum, ──► all roots have replied:
//	              │         or can no longer reach one.            state is deleted
//	              │         The caller is notified
//	              └──► deadline: the caller is notified, and failed objects are withdrawn
//
// A single-object record travels in routed requests, and roots can give a reason for refusing it
// (requests.go). A batch record is forwarded by package placement (batch.go). This file has the
// logic common to both.
type publication struct {
	app        string
	objects    []idspace.ID
	withdrawn  bool
	awaitsRuns bool         // see stopServing
	superseded []idspace.ID // further objects of the call, which a later one has published again
	sequence   pointers.Sequence
	waiters    []*waiter
	leave      *leaveState     // the graceful leave that this withdrawal is part of, or nil
	served     *pointers.Batch // the batch being served; nil for single objects and withdrawals

	tallies    []tally              // parallel to objects
	index      map[idspace.ID]int32 // position of each object in objects; only for batches
	undecided  int                  // objects whose result still depends on outstanding replies
	unanswered int                  // outstanding replies, one per root and object

	*single // nil for a batch
}

// tally counts the successful and failed replies of one object's roots.
type tally struct {
	object         *pointers.Object // nil for a withdrawal
	placed, failed int
}

func (a *tally) decided(roots, acks int) bool { return a.placed >= acks || roots-a.failed < acks }

// begin assigns the next sequence number to pub and initializes its reply counters.
func (p *Publisher) begin(pub *publication) {
	p.last.Counter++
	pub.sequence = p.last
	pub.tallies = make([]tally, len(pub.objects))
	pub.undecided, pub.unanswered = len(pub.objects), len(pub.objects)*p.cfg.Roots
}

// record returns the record to sign for pub, without the fields that identify its objects.
func (p *Publisher) record(pub *publication) *wire.BatchRecord {
	return &wire.BatchRecord{
		Network: p.cfg.Network, App: pub.app, Server: p.cfg.Self[:],
		Generation: pub.sequence.Generation, Counter: pub.sequence.Counter,
		Withdrawn: pub.withdrawn, LifeS: uint32(p.cfg.Life.Seconds()),
	}
}

func (p *Publisher) sign(e env.Env, rec *wire.BatchRecord) *wire.SignedRecord {
	p.Placement.Date(e.Now(), rec)
	payload, err := proto.MarshalOptions{Deterministic: true}.Marshal(rec)
	if err != nil {
		panic(fmt.Sprintf("publish: encoding a record: %v", err)) // checkCall has validated the key
	}
	return e.Sign(wire.BatchKind, payload)
}

// count records one root's reply about object i of pub. The caller must call evaluate afterwards.
func (p *Publisher) count(pub *publication, i int32, placed bool) {
	a := &pub.tallies[i]
	before := a.decided(p.cfg.Roots, p.cfg.Acks)
	if placed {
		a.placed++
	} else {
		a.failed++
	}
	if !before && a.decided(p.cfg.Roots, p.cfg.Acks) {
		pub.undecided--
	}
	pub.unanswered--
	if o := a.object; placed && o != nil {
		o.AnyAck = true
		if a.placed == p.cfg.Acks {
			p.Served.MarkPlaced(o)
		}
	}
}

// evaluate notifies the callers waiting for pub once its result is known, and deletes pub once all
// roots have replied.
func (p *Publisher) evaluate(e env.Env, pub *publication) {
	all := pub.unanswered == 0
	if all && (pub.awaitsRuns || (pub.single != nil && !p.copiesSettled(e, pub))) {
		return
	}
	if all {
		p.remove(pub)
		p.countWithdrawn(e, pub)
	}
	switch {
	case all && pub.single != nil:
		p.auditImplausibleRoots(e, pub)
	case all && pub.served != nil:
		p.sampleLater(e, pub.served)
	}
	switch {
	case pub.undecided > 0:
	case pub.withdrawn && !all:
		p.shortenDeadlines(e, pub)
	case !all && pub.single != nil && !p.copiesSettled(e, pub):
	default:
		for _, w := range slices.Clone(pub.waiters) {
			if all || !w.explain {
				p.end(e, w, p.status(pub))
			}
		}
	}
}

// status returns the result of a publication that has enough replies to succeed or fail. For a
// batch the result is always OK, and the outcome lists the individual objects that failed.
func (p *Publisher) status(pub *publication) env.Status {
	if pub.single != nil && pub.tallies[0].placed < p.cfg.Acks {
		return env.Limit
	}
	return env.OK
}

// missing lists the objects of pub that too few roots have acknowledged. It omits an object if a
// later call has reversed pub's publish or withdrawal of that object.
func (p *Publisher) missing(pub *publication) (missing []idspace.ID) {
	for i, guid := range pub.objects {
		if pub.tallies[i].placed < p.cfg.Acks && p.Served.Has(pub.key(guid)) != pub.withdrawn {
			missing = append(missing, guid)
		}
	}
	return missing
}

func (pub *publication) key(guid idspace.ID) pointers.Key {
	return pointers.Key{GUID: guid, App: pub.app}
}

// rollBack undoes a publish whose callers were told that it failed: it withdraws the objects that
// too few roots have acknowledged. It does nothing while other callers still wait for pub.
func (p *Publisher) rollBack(e env.Env, pub *publication, why env.Status) {
	if pub.withdrawn || len(pub.waiters) > 0 || p.leaving != nil {
		return
	}
	var failed []idspace.ID
	for _, guid := range p.missing(pub) {
		if o := p.Served.Find(pub.key(guid)); o != nil && o.Sequence() == pub.sequence && !p.survivesFailure(o, why) {
			p.Served.Remove(o.Key())
			failed = append(failed, guid)
		}
	}
	if len(failed) >= minBatch {
		p.beginBatch(e, &publication{app: pub.app, objects: failed, withdrawn: true}, p.build(failed), e.Now().Add(p.cfg.GiveUp))
		return
	}
	for _, guid := range failed {
		p.beginSingle(e, pub.key(guid), &publication{withdrawn: true})
	}
}

// survivesFailure reports whether object o stays served although its publication failed with status
// why. The object stays served in three cases:
//   - It was published successfully before, possibly before a restart.
//   - At least one root has acknowledged it, so others may follow. This does not apply if the
//     publication failed because of a limit.
//   - It is in a run.
func (p *Publisher) survivesFailure(o *pointers.Object, why env.Status) bool {
	inRun, _ := p.Served.InRun(o.Key())
	return inRun || o.FromLastRun || o.Placed || (o.AnyAck && why != env.Limit)
}

// supersede ends the publication old because a newer one replaces it. The calls that still wait for
// old fail.
func (p *Publisher) supersede(e env.Env, old *publication) {
	why := env.Busy
	if p.leaving != nil {
		why = env.NotJoined
	}
	p.remove(old)
	for _, w := range slices.Clone(old.waiters) {
		p.end(e, w, why)
	}
}

// remove deletes pub from the running publications, so that its requests are no longer retried.
func (p *Publisher) remove(pub *publication) {
	if pub.single == nil {
		delete(p.batches, pub.sequence.Counter)
	} else if key := pub.key(pub.objects[0]); p.singles[key] == pub {
		delete(p.singles, key)
	}
}
