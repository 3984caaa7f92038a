package placement

import (
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// No routed request follows the paths of a batch. Its server is the first node on all of them: it
// stores the pointers itself, and they go on in deposits, as they do when a next hop changes.

// Publisher publishes what this node serves. It is called within calls of the Placer, and must not
// call the Placer back at once.
type Publisher interface {
	// OnSought is called when a lookup of an object comes here.
	OnSought(e env.Env, key pointers.Key)
	// OnPlaced is called once for each object and salt of a batch. It says whether the root is
	// known to have the pointer.
	OnPlaced(e env.Env, batch uint64, guid idspace.ID, placed bool)
}

// SetPublisher sets the publisher.
func (pl *Placer) SetPublisher(p Publisher) { pl.publisher = p }

// Serve places the objects of a batch that this node has signed, a portion at a time. Pointers
// that do not arrive are sent again until the given time. The publisher is told what became of
// each, under the number id that it has given the batch.
func (pl *Placer) Serve(e env.Env, id uint64, signed *wire.SignedRecord, part *batch.Part, until mono.Time) {
	rec, err := signed.Batch()
	if err != nil {
		panic(fmt.Sprintf("placement: a header of this node's own: %v", err))
	}
	a := &arriving{ack: pl.beginAck(pl.cfg.Self, id, until), back: new(bundle)}
	d := pointers.Deposit{
		From: pl.cfg.Self, Copy: wire.Copy_COPY_PATH, Signed: signed, Record: rec, Roots: rec.Salts(), Deadline: forever,
	}
	for salt, run := range part.Compact() {
		d.Salt, d.Slice = salt, pointers.NewBatchSlice(signed, rec, run)
		a.slices = append(a.slices, d)
	}
	pl.batches = append(pl.batches, a)
	pl.arm(e, timerBatches, e.Now())
}

const (
	// batchPause is the time between two portions, in which other events have their turn.
	batchPause   = 2 * time.Millisecond
	batchPortion = 1024 // pointers
	// gatherPortions is how many portions are gathered before they are sent: 10 000 objects under
	// four salts. So the salts of a batch share messages.
	gatherPortions = 40
)

// onBatches places the next portion of this node's own batches.
func (pl *Placer) onBatches(e env.Env) {
	pl.gathering = true
	pl.placePortion(e)
	pl.gathering = false
	if pl.portions++; len(pl.batches) == 0 || pl.portions == gatherPortions {
		pl.releaseGathered()
	}
	pl.armToken(e)
	if len(pl.batches) > 0 {
		pl.arm(e, timerBatches, e.Now().Add(batchPause))
	}
}

// releaseGathered lets the gathered pointers be sent.
func (pl *Placer) releaseGathered() {
	pl.portions = 0
	for _, h := range pl.holders {
		if h.waits == forever {
			h.waits = 0
		}
	}
}

func (pl *Placer) placePortion(e env.Env) {
	own := pl.ownServer(e)
	pl.beforeDeposit(pl.cfg.Self)
	for left := batchPortion; left > 0 && len(pl.batches) > 0; {
		a := pl.batches[0]
		d := &a.slices[0]
		d.Server = own
		d.LifeLeft = pl.lifeLeft(*d, d.Record.LifeS)
		// The sequence is new, so no newer record can be here that would go back.
		if left -= pl.storeFromSlice(e, a, left); len(a.slices) == 0 {
			pl.batches = pl.batches[1:]
			pl.finishOne(e, a.ack)
		}
	}
}
