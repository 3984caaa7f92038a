package publish

import (
	"fmt"
	"maps"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// A batch has no requests of its own. Package placement brings its objects to their roots, and says
// of each object and root whether it has arrived.

const (
	minBatch       = 32   // objects of which it is worth while to make a batch
	republishBatch = 1000 // objects of a batch made on the node's only thread: that takes some milliseconds
	maxBatches     = 4    // under way when another batch is published again
)

// beginBatch signs a record of many objects and has package placement place them. Publications of
// single objects that say the opposite are overtaken. One that says the same goes on: it rises
// above the batch where it meets it.
func (p *Publisher) beginBatch(e env.Env, pub *publication, part *batch.Part, until mono.Time) *pointers.Batch {
	p.begin(pub)
	rec := p.record(pub)
	part.Commit(rec)
	signed := p.sign(e, rec)
	served := &pointers.Batch{App: pub.app, Record: rec, Sequence: pub.sequence}
	pub.index = make(map[idspace.ID]int32, len(pub.objects))
	for i, guid := range pub.objects {
		pub.index[guid] = int32(i)
		key := pub.key(guid)
		if old := p.singles[key]; old != nil && old.withdrawn != pub.withdrawn {
			p.overtake(e, old)
		}
		if o := p.Served.Find(key); o != nil && !pub.withdrawn {
			pub.answers[i].object = o
			p.Served.PutUnder(o, served)
		}
	}
	if p.batches[pub.sequence.Counter] = pub; !pub.withdrawn {
		pub.served = served
	}
	p.Placement.Serve(e, pub.sequence.Counter, signed, part, until)
	return served
}

// build makes a batch of objects that were in one before, so that nothing can be wrong with them.
func (p *Publisher) build(guids []idspace.ID) *batch.Part {
	part, err := batch.Build(p.cfg.Space, guids, p.cfg.Roots)
	if err != nil {
		panic(fmt.Sprintf("publish: %v", err))
	}
	return part
}

// OnPlaced is told by package placement whether an object of a batch has arrived at one of its
// roots. The placer is at work then: what follows waits for a timer.
func (p *Publisher) OnPlaced(e env.Env, counter uint64, guid idspace.ID, placed bool) {
	pub := p.batches[counter]
	if pub == nil {
		return
	}
	if p.count(pub, pub.index[guid], placed); pub.undecided == 0 || pub.unanswered == 0 {
		p.arm(e, timerBatches, e.Now())
	}
}

// onBatches settles the batches under way, oldest first.
func (p *Publisher) onBatches(e env.Env) {
	for _, counter := range slices.Sorted(maps.Keys(p.batches)) {
		p.settle(e, p.batches[counter])
	}
}

// addFailures writes into an outcome which objects of a batch too few roots have, and of which the
// opposite has been asked for since.
func (p *Publisher) addFailures(pub *publication, o *env.Outcome) {
	o.Missing = p.missing(pub)
	for _, guid := range pub.objects {
		if p.Served.Has(pub.key(guid)) == pub.withdrawn {
			o.Overtaken = append(o.Overtaken, guid)
		}
	}
}
