package publish

import (
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// Served objects are republished with a new signature before the old record expires. The number of
// publications in flight is limited, to avoid congesting the links of this node and of the roots.
// If more objects are due, they are delayed. Operators can observe the delay through
// Publisher.Late.

// schedule schedules the objects of b for republishing after the given delay.
func (p *Publisher) schedule(e env.Env, b *pointers.Batch, in time.Duration) {
	at := e.Now().Add(in)
	p.Served.Schedule(b, at)
	p.arm(e, timerRepublish, at)
}

const (
	chunkInterval   = 10 * time.Millisecond  // pause between steps of work that is split across event loop turns
	windowFullDelay = 100 * time.Millisecond // delay when too many publications are in flight
)

// onRepublish republishes the objects that are due, at most Config.Portion per call.
func (p *Publisher) onRepublish(e env.Env) {
	if p.leaving != nil {
		return
	}
	delay := chunkInterval
	for range p.cfg.Portion {
		b := p.Served.Next()
		if b == nil || e.Now().Before(b.RenewAt()) {
			break
		}
		if b.Record != nil {
			if !p.renew(e, b) && !p.rebuild(e, b) {
				delay = windowFullDelay
			}
			break // a batch is expensive, so handle only one per call
		}
		if len(p.singles) >= p.cfg.Window {
			delay = windowFullDelay
			break
		}
		p.schedule(e, b, p.nextPeriod(e))
		for o := range b.Objects() { // b has exactly one object
			p.beginSingle(e, o.Key(), new(publication))
		}
	}
	p.warn(e)
	if b := p.Served.Next(); b != nil {
		p.arm(e, timerRepublish, max(b.RenewAt(), e.Now().Add(delay)))
	}
}

// nextPeriod returns the delay until the next republishing: 0.9 to 1.1 times Config.Period. By
// default a record is valid for two periods.
func (p *Publisher) nextPeriod(e env.Env) time.Duration {
	return p.cfg.Period*9/10 + randomDuration(e, p.cfg.Period/5)
}

// maxRenewals is the number of batches that are renewed together, so that their records share
// messages.
const maxRenewals = 4

// renew signs a new record for the batch that is due, and for a few other batches that will be due
// soon. Only the records are sent, not the objects. The result reports whether the first batch
// could be renewed.
func (p *Publisher) renew(e env.Env, due *pointers.Batch) bool {
	in := p.nextPeriod(e)
	if !p.renewOne(e, due, in) {
		return false
	}
	soon := e.Now().Add(p.cfg.Period / 10)
	for range maxRenewals - 1 {
		if next := p.Served.Next(); next.RenewAt() > soon || !p.renewOne(e, next, in) {
			break
		}
	}
	return true
}

// renewOne signs a new record for batch b, and reports whether that was possible. Objects that were
// withdrawn from the batch stay withdrawn: their tombstones are compared with the batch's original
// sequence number, which is lower.
func (p *Publisher) renewOne(e env.Env, b *pointers.Batch, in time.Duration) bool {
	if b.Record == nil || b.Outranked || b.Sequence.Generation < p.minGeneration { // other records may supersede b
		return false
	}
	rec := proto.CloneOf(b.Record)
	rec.SinceGeneration, rec.SinceCounter = b.Sequence.Generation, b.Sequence.Counter
	rec.Generation, rec.Counter = p.last.Generation, p.last.Counter+1
	if !p.Placement.Renew(e, p.sign(e, rec), rec) {
		return false
	}
	p.last.Counter++
	b.Record = rec
	p.schedule(e, b, in)
	p.sampleLater(e, b)
	return true
}

// rebuild collects the objects of batches that are due but cannot be renewed, and republishes them
// as one new batch. It returns false if too many batches are in flight.
func (p *Publisher) rebuild(e env.Env, first *pointers.Batch) bool {
	if len(p.batches) >= maxBatches {
		return false
	}
	app, in := first.App, p.nextPeriod(e)
	var taken []*pointers.Object
	for b := first; b != nil && b.Record != nil && b.App == app && len(taken) < maxRebuildSize && !e.Now().Before(b.RenewAt()); b = p.Served.Next() {
		taken = append(taken, p.Served.TakeOut(b, maxRebuildSize-len(taken))...)
	}
	if len(taken) < 2 {
		p.schedule(e, p.Served.SignAlone(taken[0]), in)
		p.beginSingle(e, taken[0].Key(), new(publication))
		return true
	}
	var guids []idspace.ID
	for _, o := range taken {
		guids = append(guids, o.GUID)
	}
	b := p.beginBatch(e, &publication{app: app, objects: guids}, p.build(guids), e.Now().Add(p.cfg.GiveUp))
	p.schedule(e, b, in)
	return true
}

// Late returns how far republishing is behind schedule for the most overdue object. Pointers start
// to expire when this reaches Config.Life minus Config.Period.
func (p *Publisher) Late(now mono.Time) time.Duration {
	if b := p.Served.Next(); b != nil {
		return max(now.Sub(b.RenewAt()), 0)
	}
	return 0
}

const (
	warnDivisor  = 4 // warn when Late exceeds (Life - Period) / warnDivisor
	warnInterval = time.Minute
)

func (p *Publisher) warn(e env.Env) {
	late, spare := p.Late(e.Now()), p.cfg.Life-p.cfg.Period
	if late < spare/warnDivisor || (p.warned != 0 && e.Now().Sub(p.warned) < warnInterval) {
		return
	}
	p.warned = e.Now()
	e.Emit(&env.RepublishLag{Late: late, Spare: spare, Served: p.Served.Len()})
}
