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

// Batches do not travel in routed requests. The server is the first node on the path to every root,
// so it stores the pointers locally. It then forwards them in Deposit messages, just as any holder
// does when a next hop changes.

// Publisher is the component that publishes this node's objects. The Placer calls it synchronously,
// so its methods must not call back into the Placer.
type Publisher interface {
	// OnSought is called when a lookup for key reaches this node.
	OnSought(e env.Env, key pointers.Key)
	// OnPlaced reports the outcome of publishing a batch, once for each object and salt. placed is
	// true if the root for that salt is known to have stored the pointer.
	OnPlaced(e env.Env, batch uint64, guid idspace.ID, placed bool)
}

// SetPublisher registers the Publisher that receives the Placer's callbacks.
func (pl *Placer) SetPublisher(p Publisher) { pl.publisher = p }

// Serve starts sending the pointers of this node's own signed batch toward their roots, one chunk
// at a time. Pointers that do not reach their roots are retried until the given time. Each outcome
// is reported to Publisher.OnPlaced, with id as the batch ID.
func (pl *Placer) Serve(e env.Env, id uint64, signed *wire.SignedRecord, part *batch.Part, until mono.Time) {
	pl.serveBatch(e, id, signed, part, until)
}

// serveBatch queues an own batch for onBatches.
func (pl *Placer) serveBatch(e env.Env, id uint64, signed *wire.SignedRecord, part *batch.Part, until mono.Time) {
	rec, err := signed.Batch()
	if err != nil {
		panic(fmt.Sprintf("placement: invalid header of own batch: %v", err))
	}
	a := &incomingDeposit{ack: pl.beginAck(pl.cfg.Self, id, until), newer: new(bundle)}
	lists := part.Compact() // one per root
	if rec.Objects() == 1 {
		clear(lists) // The header names the object, and has no tries to prove it in.
	}
	d := pointers.Deposit{
		From: pl.cfg.Self, Copy: wire.Copy_COPY_PATH, Signed: signed, Record: rec, Roots: len(lists), Deadline: forever,
	}
	for salt, run := range lists {
		d.Salt, d.Slice = salt, pointers.NewBatchSlice(signed, rec, run)
		a.slices = append(a.slices, d)
	}
	pl.batches = append(pl.batches, a)
	pl.arm(e, timerBatches, e.Now())
}

const (
	// batchChunkDelay is the delay between two chunks of a batch, which lets other events run.
	batchChunkDelay = 2 * time.Millisecond
	batchChunkSize  = 1024 // pointers per chunk
	// maxCoalescedChunks is the maximum number of chunks that are queued before sending starts.
	// Waiting lets the pointers for all salts of a batch share messages. The limit is enough for
	// 10,000 objects under four salts.
	maxCoalescedChunks = 40
)

// onBatches handles timerBatches: it stores the next chunk of this node's own batches and queues
// the pointers for sending.
func (pl *Placer) onBatches(e env.Env) {
	pl.beginCoalescing()
	pl.placeBatchChunk(e)
	pl.endCoalescing()
	pl.coalescedChunks++
	if len(pl.batches) == 0 || pl.coalescedChunks == maxCoalescedChunks {
		pl.releaseCoalesced()
	}
	pl.armToken(e)
	if len(pl.batches) > 0 {
		pl.arm(e, timerBatches, e.Now().Add(batchChunkDelay))
	}
}

// releaseCoalesced unblocks the send queues that were held back so that more pointers could share a
// message.
func (pl *Placer) releaseCoalesced() {
	pl.coalescedChunks = 0
	pl.unblockQueues()
}

func (pl *Placer) placeBatchChunk(e env.Env) {
	own := pl.ownServer(e)
	pl.beforeDeposit(e, pl.cfg.Self)
	for left := batchChunkSize; left > 0 && len(pl.batches) > 0; {
		a := pl.batches[0]
		d := &a.slices[0]
		d.Server = own
		d.LifeLeft = remainingTTL(*d, d.Record.LifeS)
		// The batch was just signed, so the store cannot hold a newer record. a.newer therefore stays
		// empty and need not be sent.
		left -= pl.storeFromSlice(e, a, left)
		if len(a.slices) == 0 {
			pl.batches = pl.batches[1:]
			pl.releaseAck(e, a.ack)
		}
	}
}
