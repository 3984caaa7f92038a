package publish

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"google.golang.org/protobuf/proto"
)

// What this node serves is published again under a new signature before the old one runs out. When
// much is due at once, only a part of it is under way at a time: more would fill the links of this
// node and of its roots. The rest is late, which operators can see (Late).

// schedule has the objects of a record published again in a while.
func (p *Publisher) schedule(e env.Env, b *pointers.Batch, in time.Duration) {
	at := e.Now().Add(in)
	p.Served.Schedule(b, at)
	p.arm(e, timerRepublish, at)
}

const (
	step    = 10 * time.Millisecond  // pause between two portions of long work
	crowded = 100 * time.Millisecond // pause when there is no room for more publications under way
)

// onRepublish publishes what is due again, a portion at a time.
func (p *Publisher) onRepublish(e env.Env) {
	if p.leaving != nil {
		return
	}
	pause := step
	for range p.cfg.Portion {
		b := p.Served.Next()
		if b == nil || e.Now().Before(b.RenewAt()) {
			break
		}
		if b.Record != nil {
			if !p.renew(e, b) && !p.rebuild(e, b) {
				pause = crowded
			}
			break // it takes a while
		}
		if len(p.singles) >= p.cfg.Window {
			pause = crowded
			break
		}
		p.schedule(e, b, p.nextPeriod(e))
		for o := range b.Objects() { // one
			p.beginSingle(e, o.Key(), new(publication))
		}
	}
	p.warn(e)
	if b := p.Served.Next(); b != nil {
		p.arm(e, timerRepublish, max(b.RenewAt(), e.Now().Add(pause)))
	}
}

// nextPeriod is the time until an object that is published now is due again: 0.9 to 1.1 periods. A
// record lives for two.
func (p *Publisher) nextPeriod(e env.Env) time.Duration {
	return p.cfg.Period*9/10 + p.random(e, p.cfg.Period/5)
}

// renewedAtOnce is how many batches get a new signature together: their records share messages.
const renewedAtOnce = 4

// renew signs the record of a batch anew, and those of others that are due soon. Only the records
// travel, not the objects. It reports whether that was possible.
func (p *Publisher) renew(e env.Env, due *pointers.Batch) bool {
	in := p.nextPeriod(e)
	if !p.renewOne(e, due, in) {
		return false
	}
	soon := e.Now().Add(p.cfg.Period / 10)
	for range renewedAtOnce - 1 {
		if next := p.Served.Next(); next.RenewAt() > soon || !p.renewOne(e, next, in) {
			break
		}
	}
	return true
}

// renewOne signs one record anew. Objects that were withdrawn from the batch stay withdrawn: their
// tombstones have higher sequences than the batch began with.
func (p *Publisher) renewOne(e env.Env, b *pointers.Batch, in time.Duration) bool {
	if b.Record == nil || b.Sequence.Generation < p.least { // an earlier life may have said something else of its objects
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

// rebuild makes one new batch of the objects of due batches that cannot be renewed. It reports
// whether there was room for it.
func (p *Publisher) rebuild(e env.Env, first *pointers.Batch) bool {
	if len(p.batches) >= maxBatches {
		return false
	}
	app, in := first.App, p.nextPeriod(e)
	var taken []*pointers.Object
	for b := first; b != nil && b.Record != nil && b.App == app && len(taken) < republishBatch && !e.Now().Before(b.RenewAt()); b = p.Served.Next() {
		taken = append(taken, p.Served.TakeOut(b, republishBatch-len(taken))...)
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

// Late is how long ago the object that has waited longest was due to be published again. Pointers
// run out when that reaches Life less Period.
func (p *Publisher) Late(now mono.Time) time.Duration {
	if b := p.Served.Next(); b != nil {
		return max(now.Sub(b.RenewAt()), 0)
	}
	return 0
}

const (
	tolerated = 4 // a warning comes when a fourth of the spare time is used up
	warnEvery = time.Minute
)

func (p *Publisher) warn(e env.Env) {
	late, spare := p.Late(e.Now()), p.cfg.Life-p.cfg.Period
	if late < spare/tolerated || p.warned != 0 && e.Now().Sub(p.warned) < warnEvery {
		return
	}
	p.warned = e.Now()
	e.Emit(&env.Behind{Late: late, Spare: spare, Served: p.Served.Len()})
}
