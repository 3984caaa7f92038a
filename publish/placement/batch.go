package placement

import (
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// Batches do not travel in routed requests. The server is the first node on the path to every root,
// so it stores the pointers locally. It then forwards them in Deposit messages, just as any holder
// does when a next hop changes.

// serveBatch queues an own batch for onBatches.
func (ds *deposits) serveBatch(e env.Env, id uint64, signed *wire.SignedRecord, part *batch.Part, until mono.Time) {
	rec, err := signed.Batch()
	if err != nil {
		panic(fmt.Sprintf("placement: invalid header of own batch: %v", err))
	}
	a := &incomingDeposit{ack: ds.acks.begin(ds.self, id, until), newer: new(bundle)}
	lists := part.Compact() // one per root
	if rec.Objects() == 1 {
		clear(lists) // The header names the object, and has no tries to prove it in.
	}
	d := pointers.Deposit{
		From: ds.self, Copy: wire.Copy_COPY_PATH, Signed: signed, Record: rec, Roots: len(lists), Deadline: forever,
	}
	for salt, run := range lists {
		d.Salt, d.Slice = salt, pointers.NewBatchSlice(signed, rec, run)
		a.slices = append(a.slices, d)
	}
	ds.batches = append(ds.batches, a)
	ds.timers.arm(e, timerBatches, e.Now())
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
func (ds *deposits) onBatches(e env.Env) {
	ds.outbox.beginCoalescing()
	ds.placeBatchChunk(e)
	ds.outbox.endCoalescing()
	ds.coalescedChunks++
	if len(ds.batches) == 0 || ds.coalescedChunks == maxCoalescedChunks {
		ds.releaseCoalesced()
	}
	ds.armToken(e)
	if len(ds.batches) > 0 {
		ds.timers.arm(e, timerBatches, e.Now().Add(batchChunkDelay))
	}
}

// releaseCoalesced unblocks the send queues that were held back so that more pointers could share a
// message.
func (ds *deposits) releaseCoalesced() {
	ds.coalescedChunks = 0
	ds.outbox.unblockQueues()
}

func (ds *deposits) placeBatchChunk(e env.Env) {
	own := ds.servers.own(e)
	ds.mover.beforeDeposit(e, ds.self)
	for left := batchChunkSize; left > 0 && len(ds.batches) > 0; {
		a := ds.batches[0]
		d := &a.slices[0]
		d.Server = own
		d.TTLLeft = remainingTTL(*d, d.Record.TtlS)
		// The batch was just signed, so the store cannot hold a newer record. a.newer therefore stays
		// empty and need not be sent.
		left -= ds.storeFromSlice(e, a, left)
		if len(a.slices) == 0 {
			ds.batches = ds.batches[1:]
			ds.acks.release(e, a.ack)
		}
	}
}
