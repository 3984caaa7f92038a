package publish

import (
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// Served objects are republished with a new signature before the old record expires (step 5 in
// algorithm.go). The number of publications in flight is limited, to avoid congesting the links of
// this node and of the roots. If more objects are due, they are delayed. Operators can observe the
// delay through Publisher.Late.

// republisher schedules and renews the records of single objects and of batches.
type republisher struct {
	period    time.Duration
	ttl       time.Duration
	window    int
	placement Placement
	served    *pointers.Served

	timers       *timers
	departure    *departure
	signer       *signer
	samples      *samples
	publications *publications

	minGeneration uint64    // older batches need a new record; see renewOne
	warned        mono.Time // time of the last warning that republishing is behind
}

// schedule schedules the objects of b for republishing after the given delay.
func (rp *republisher) schedule(e env.Env, b *pointers.Batch, in time.Duration) {
	at := e.Now().Add(in)
	rp.served.Schedule(b, at)
	rp.timers.arm(e, timerRepublish, at)
}

const (
	chunkInterval   = 10 * time.Millisecond  // pause between steps of work that is split across event loop turns
	windowFullDelay = 100 * time.Millisecond // delay when too many publications are in flight
)

// firstPeriod returns the delay before an object is first republished. It is shorter than later
// periods and widely randomized, to spread out objects that were published together.
func (rp *republisher) firstPeriod(e env.Env) time.Duration {
	return rp.period/2 + randomDuration(e, rp.period/2)
}

// nextPeriod returns the delay until the next republishing: 0.9 to 1.1 times Config.Period. By
// default a record is valid for two periods.
func (rp *republisher) nextPeriod(e env.Env) time.Duration {
	return rp.period*9/10 + randomDuration(e, rp.period/5)
}

// raiseGeneration has all pointers republished soon, with new records of the given generation.
func (rp *republisher) raiseGeneration(e env.Env, generation uint64) {
	rp.minGeneration = generation
	var batches []*pointers.Batch
	for _, o := range rp.served.Sorted() {
		if b := o.Batch(); o.Signed() && (len(batches) == 0 || batches[len(batches)-1] != b) {
			batches = append(batches, b)
		}
	}
	for _, b := range batches {
		rp.schedule(e, b, randomDuration(e, giveUpTime))
	}
}

// maxRenewals is the number of batches that are renewed together, so that their records share
// messages.
const maxRenewals = 4

// renew signs a new record for the batch that is due, and for a few other batches that will be due
// soon. Only the records are sent, not the objects. The result reports whether the first batch
// could be renewed.
func (rp *republisher) renew(e env.Env, due *pointers.Batch) bool {
	in := rp.nextPeriod(e)
	if !rp.renewOne(e, due, in) {
		return false
	}
	soon := e.Now().Add(rp.period / 10)
	for range maxRenewals - 1 {
		if next := rp.served.Next(); next.RenewAt() > soon || !rp.renewOne(e, next, in) {
			break
		}
	}
	return true
}

// renewOne signs a new record for batch b, and reports whether that was possible. Objects that were
// withdrawn from the batch stay withdrawn: their tombstones are compared with the batch's original
// sequence number, which is lower.
func (rp *republisher) renewOne(e env.Env, b *pointers.Batch, in time.Duration) bool {
	if b.Record == nil || b.Outranked || b.Sequence.Generation < rp.minGeneration { // other records may supersede b
		return false
	}
	rec := proto.CloneOf(b.Record)
	rec.SinceGeneration, rec.SinceCounter = b.Sequence.Generation, b.Sequence.Counter
	rec.Generation, rec.Counter = rp.signer.last.Generation, rp.signer.last.Counter+1
	if !rp.placement.Renew(e, rp.signer.sign(e, rec), rec) {
		return false
	}
	rp.signer.nextSequence() // rec has used it
	b.Record = rec
	rp.schedule(e, b, in)
	rp.samples.addBatch(e, b)
	return true
}

// rebuild collects the objects of batches that are due but cannot be renewed, and republishes them
// as one new batch. It returns false if too many batches are in flight.
func (rp *republisher) rebuild(e env.Env, first *pointers.Batch) bool {
	if len(rp.publications.batches) >= maxBatches {
		return false
	}
	app, in := first.App, rp.nextPeriod(e)
	var taken []*pointers.Object
	for b := first; len(taken) < maxRebuildSize && isDueBatch(b, app, e.Now()); b = rp.served.Next() {
		taken = append(taken, rp.served.TakeOut(b, maxRebuildSize-len(taken))...)
	}
	if len(taken) < 2 {
		rp.schedule(e, rp.served.SignAlone(taken[0]), in)
		rp.publications.beginSingle(e, taken[0].Key(), new(publication))
		return true
	}
	var guids []idspace.ID
	for _, o := range taken {
		guids = append(guids, o.GUID)
	}
	b := rp.publications.beginBatch(e, &publication{app: app, objects: guids}, rp.publications.build(guids), e.Now().Add(giveUpTime))
	rp.schedule(e, b, in)
	return true
}

// isDueBatch reports whether b is a batch of many objects of app that is due. b may be nil.
func isDueBatch(b *pointers.Batch, app string, now mono.Time) bool {
	return b != nil && b.Record != nil && b.App == app && !now.Before(b.RenewAt())
}

// late implements Publisher.Late.
func (rp *republisher) late(now mono.Time) time.Duration {
	if b := rp.served.Next(); b != nil {
		return max(now.Sub(b.RenewAt()), 0)
	}
	return 0
}

const (
	warnDivisor  = 4 // warn when Late exceeds (TTL - Period) / warnDivisor
	warnInterval = time.Minute
)

func (rp *republisher) warn(e env.Env) {
	late, spare := rp.late(e.Now()), rp.ttl-rp.period
	if late < spare/warnDivisor || (rp.warned != 0 && e.Now().Sub(rp.warned) < warnInterval) {
		return
	}
	rp.warned = e.Now()
	e.Emit(&env.RepublishLag{Late: late, Spare: spare, Served: rp.served.Len()})
}
