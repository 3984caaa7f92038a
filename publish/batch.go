package publish

import (
	"fmt"
	"maps"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A batch is not sent in routed requests. Package placement forwards its objects to their roots,
// and reports for each object and root whether the pointer has arrived.

const (
	minBatch       = 32   // minimum number of objects for which a batch is worthwhile
	maxRebuildSize = 1000 // maximum size of a batch built on the event loop, which takes milliseconds
	maxBatches     = 4    // number of batches in flight at which rebuilding is postponed
)

// beginBatch signs one record for one or more objects and passes it to package placement.
//
// An object may also have a single-object publication running. If one is a publish and the other a
// withdrawal, the batch cancels the single-object publication. Otherwise the single-object
// publication continues, and takes a higher sequence number if it meets the batch's record.
func (ps *publications) beginBatch(e env.Env, pub *publication, part *batch.Part, until mono.Time) *pointers.Batch {
	ps.begin(pub)
	rec := ps.signer.record(pub)
	part.Commit(rec)
	signed := ps.signer.sign(e, rec)
	served := &pointers.Batch{App: pub.app, Sequence: pub.sequence}
	if len(pub.objects) > 1 { // The record of one object cannot be renewed, so it is signed again.
		served.Record = rec
	}
	pub.index = make(map[idspace.ID]int32, len(pub.objects))
	for i, guid := range pub.objects {
		pub.index[guid] = int32(i)
		key := pub.key(guid)
		if old := ps.singles[key]; old != nil && old.withdrawn != pub.withdrawn {
			ps.supersede(e, old)
		}
		if o := ps.served.Find(key); o != nil && !pub.withdrawn {
			pub.tallies[i].object = o
			ps.served.MoveToBatch(o, served)
		}
	}
	ps.batches[pub.sequence.Counter] = pub
	if !pub.withdrawn {
		pub.served = served
	}
	ps.placement.Serve(e, pub.sequence.Counter, signed, part, until)
	return served
}

// build builds a batch from objects that were already in a valid batch, so it cannot fail.
func (ps *publications) build(guids []idspace.ID) *batch.Part {
	part, err := batch.Build(ps.space, guids, ps.roots)
	if err != nil {
		panic(fmt.Sprintf("publish: %v", err))
	}
	return part
}

// onBatches evaluates the batches in flight, oldest first.
func (ps *publications) onBatches(e env.Env) {
	for _, counter := range slices.Sorted(maps.Keys(ps.batches)) {
		ps.evaluate(e, ps.batches[counter])
	}
}

// batchWaiters returns the waiters of all batches, oldest batch first.
func (ps *publications) batchWaiters() (all []*waiter) {
	for _, counter := range slices.Sorted(maps.Keys(ps.batches)) {
		all = append(all, ps.batches[counter].waiters...)
	}
	return all
}

// addFailures fills in the failed objects of a batch in the outcome o. o.Missing lists the objects
// that too few roots acknowledged. o.Superseded lists the objects for which a later call has
// reversed this publish or withdrawal.
func (ps *publications) addFailures(pub *publication, o *env.Outcome) {
	o.Missing, o.Superseded = ps.missing(pub), pub.superseded
	for _, guid := range pub.objects {
		if ps.served.Has(pub.key(guid)) == pub.withdrawn {
			o.Superseded = append(o.Superseded, guid)
		}
	}
}
