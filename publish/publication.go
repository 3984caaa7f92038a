package publish

import (
	"fmt"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"google.golang.org/protobuf/proto"
)

// publication is a signed record of this node on its way to the roots of its objects. The record
// says that this node serves them or, if withdrawn is set, that it no longer does.
//
//	begin ──► under way ──► decided: enough roots have each object, ──► answered by all roots:
//	              │         or too few still can. The caller is told    forgotten
//	              └──► deadline: the caller is told, and what failed is withdrawn
//
// A record of one object travels in requests that are routed to its roots, which say why they
// refuse (requests.go). Many objects share a record, and package placement brings them to their
// roots (batch.go). The rest is the same for both, and stands here.
type publication struct {
	app       string
	objects   []idspace.ID
	withdrawn bool
	sequence  pointers.Sequence
	waiters   []*waiter
	farewell  *farewell       // the withdrawal of everything that it is part of, nil if none
	served    *pointers.Batch // what this node serves by it; nil if it is no batch, or withdrawn

	answers    []answers            // for each of objects
	index      map[idspace.ID]int32 // of a batch: the place of an object in these
	undecided  int                  // objects of which the roots' missing answers can still matter
	unanswered int                  // answers to come: one of each root for each object

	*single // nil: it is a batch
}

// answers counts what the roots of an object have said.
type answers struct {
	object         *pointers.Object // nil if it is withdrawn
	placed, failed int
}

func (a *answers) decided(roots, acks int) bool { return a.placed >= acks || roots-a.failed < acks }

// begin gives a publication the next sequence, and expects an answer of each root of each object.
func (p *Publisher) begin(pub *publication) {
	p.last.Counter++
	pub.sequence = p.last
	pub.answers = make([]answers, len(pub.objects))
	pub.undecided, pub.unanswered = len(pub.objects), len(pub.objects)*p.cfg.Roots
}

// record is what a publication signs, but for its objects.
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
		panic(fmt.Sprintf("publish: encoding a record: %v", err)) // Key.Valid was asked
	}
	return e.Sign(wire.BatchKind, payload)
}

// count takes a root's answer about one of the objects. Settle follows.
func (p *Publisher) count(pub *publication, i int32, placed bool) {
	a := &pub.answers[i]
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
		o.Placed = o.Placed || a.placed >= p.cfg.Acks
	}
}

// settle tells the callers whose question is answered, and forgets a publication when all roots
// have answered.
func (p *Publisher) settle(e env.Env, pub *publication) {
	all := pub.unanswered == 0
	if all && pub.single != nil && !p.copiesKnow(e, pub) {
		return
	}
	if all {
		p.forget(pub)
		p.parted(e, pub)
	}
	switch {
	case all && pub.single != nil:
		p.surveyIfDoubtful(e, pub)
	case all && pub.served != nil:
		p.sampleLater(e, pub.served)
	}
	switch {
	case pub.undecided > 0:
	case pub.withdrawn && !all:
		p.hurry(e, pub)
	default:
		for _, w := range slices.Clone(pub.waiters) {
			if all || !w.explain {
				p.end(e, w, p.verdict(pub))
			}
		}
	}
}

// verdict is what the answers come to once they are decided. A batch lists the objects that failed,
// and is itself no failure.
func (p *Publisher) verdict(pub *publication) env.Status {
	if pub.single != nil && pub.answers[0].placed < p.cfg.Acks {
		return env.Limit
	}
	return env.OK
}

// missing lists the objects that too few roots have, but for those of which the publication is not
// the last word.
func (p *Publisher) missing(pub *publication) (missing []idspace.ID) {
	for i, guid := range pub.objects {
		if pub.answers[i].placed < p.cfg.Acks && p.Served.Has(pub.key(guid)) != pub.withdrawn {
			missing = append(missing, guid)
		}
	}
	return missing
}

func (pub *publication) key(guid idspace.ID) pointers.Key {
	return pointers.Key{GUID: guid, App: pub.app}
}

// giveUp withdraws the objects of a failed publication that too few roots have, once nobody waits
// for it: the callers were told that it failed.
func (p *Publisher) giveUp(e env.Env, pub *publication, why env.Status) {
	if pub.withdrawn || len(pub.waiters) > 0 || p.leaving != nil {
		return
	}
	var failed []idspace.ID
	for _, guid := range p.missing(pub) {
		if o := p.Served.Find(pub.key(guid)); o.Sequence() == pub.sequence && !stays(o, why) {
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

// stays reports whether an object is served on though a publication of it has failed. Where one
// root has it others may follow, unless they have said that they have no room. What was published
// before a restart has not failed: it is only not placed yet.
func stays(o *pointers.Object, why env.Status) bool {
	return o.FromLastRun || o.Placed || o.AnyAck && why != env.Limit
}

// overtake ends a publication because another one says the opposite.
func (p *Publisher) overtake(e env.Env, old *publication) {
	why := env.Busy
	if p.leaving != nil {
		why = env.NotJoined
	}
	p.forget(old)
	for _, w := range slices.Clone(old.waiters) {
		p.end(e, w, why)
	}
}

// forget drops a publication: its requests are not repeated.
func (p *Publisher) forget(pub *publication) {
	if pub.single == nil {
		delete(p.batches, pub.sequence.Counter)
	} else if key := pub.key(pub.objects[0]); p.singles[key] == pub {
		delete(p.singles, key)
	}
}
