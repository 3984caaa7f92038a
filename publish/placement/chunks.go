package placement

import (
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A single message can add ten thousand pointers or remove a million. Such work is split into
// chunks, and the host may deliver messages from other neighbors between them.

const (
	// chunkSize is the number of pointers stored or dropped in one chunk. It bounds how long messages
	// from other neighbors have to wait.
	chunkSize = 32
	// withdrawalCost is the number of new pointers that take as long to store as one withdrawal. It
	// makes chunks of withdrawals smaller.
	withdrawalCost = 4
	// proofBytesPerPointer is the number of bytes of a batch's membership proof that count as one
	// pointer toward chunkSize. Verifying them takes about as long as storing a pointer.
	proofBytesPerPointer = 512
	// hashedPerChunk is the number of a run's objects that are hashed in one chunk. That takes under a
	// millisecond, even without SHA instructions.
	hashedPerChunk = 512
)

// chunkedTask performs one chunk of work per call, and reports whether more remains.
type chunkedTask func(e env.Env) (more bool)

// runChunked runs the first chunk of the work that a neighbor's message causes; Continue runs the
// rest. If earlier work for that neighbor is unfinished, the whole task is queued behind that work.
func (ds *deposits) runChunked(e env.Env, from idspace.ID, task chunkedTask) {
	if len(ds.unfinished[from]) > 0 || task(e) {
		ds.unfinished[from] = append(ds.unfinished[from], task)
	}
}

// continueTask runs the next chunk of the oldest task for a neighbor.
func (ds *deposits) continueTask(e env.Env, from idspace.ID) {
	left := ds.unfinished[from]
	if !left[0](e) {
		left = left[1:]
	}
	ds.unfinished[from] = left
	if len(left) == 0 {
		delete(ds.unfinished, from)
	}
}

// incomingDeposit tracks the progress of a deposit that is stored in chunks.
type incomingDeposit struct {
	pointers.Deposit // the fields common to all its pointers: server and sender
	singles          []*wire.Laid
	parts            []*wire.BatchPart
	slices           []pointers.Deposit // batch slices that are verified but not yet stored
	index            int32              // index of the next object to store in slices[0]

	ack   *owedAck
	newer *bundle
}

// storeChunk stores the next chunk of a deposit's pointers. They are not forwarded until the whole
// deposit is stored, so that they share messages.
func (ds *deposits) storeChunk(e env.Env, a *incomingDeposit) (more bool) {
	if current := ds.store.ServerAt(a.Server.ID); current != nil && current != a.Server {
		// The store deleted and recreated its entry for the server since the last chunk, so a.Server is
		// stale. Discard the rest of the deposit; the next digest comparison recovers it.
		a.singles, a.parts, a.slices = nil, nil, nil
	}
	ds.outbox.beginCoalescing()
	defer ds.outbox.endCoalescing()
	for left := chunkSize; left > 0; {
		switch {
		case len(a.singles) > 0:
			ds.acceptSingle(e, a, a.singles[0])
			a.singles = a.singles[1:]
			left--
		case len(a.slices) > 0:
			left -= ds.storeFromSlice(e, a, left)
		case len(a.parts) > 0:
			for _, list := range a.parts[0].Lists {
				left -= len(list) / proofBytesPerPointer
			}
			ds.openPart(e, a, a.parts[0])
			a.parts = a.parts[1:]
		default:
			ds.finishDeposit(e, a)
			return false
		}
	}
	return true
}

// storeFromSlice stores the next objects of a.slices[0] until budget is used up, and returns the
// amount used. A pointer costs 1 and a withdrawal withdrawalCost. If the slice has no objects left,
// storeFromSlice advances to the next slice.
func (ds *deposits) storeFromSlice(e env.Env, a *incomingDeposit, budget int) int {
	d, cost := a.slices[0], 1
	if d.Record.Withdrawn {
		cost = withdrawalCost
	}
	items := d.Slice.Indexes(a.index, (budget+cost-1)/cost)
	if len(items) > 0 {
		ds.acceptSlice(e, a, d, items)
		a.index = items[len(items)-1] + 1
		return len(items) * cost
	}
	ds.store.Batches.Compact(d.Slice)
	a.slices, a.index = a.slices[1:], 0
	return 0
}

// openPart verifies the header and proofs of a received part of a batch, and queues its objects in
// a.slices for storing. A part without objects only renews the stored header.
func (ds *deposits) openPart(e env.Env, a *incomingDeposit, part *wire.BatchPart) {
	d := a.Deposit
	if ds.servers.setHeader(&d, part.Header, part.LeftS, part.LatencyUs) != nil {
		e.Emit(&env.Dropped{Why: "deposit: bad record", Peer: d.From})
		return
	}
	d.Roots = d.Record.Salts()
	if len(part.Lists) == 0 {
		ds.acceptHeader(e, d, a.newer)
		return
	}
	opened, err := batch.Open(ds.space, d.Record, part.Lists)
	if err != nil {
		e.Emit(&env.Dropped{Why: "deposit: bad proof", Peer: d.From})
		return
	}
	ds.acceptHeader(e, d, a.newer)
	for salt, run := range opened.Compact() {
		if run != nil {
			d.Salt, d.Slice = salt, pointers.NewBatchSlice(d.Signed, d.Record, run)
			a.slices = append(a.slices, d)
		}
	}
}

// finishDeposit runs after all pointers of a deposit are stored. It lets the acknowledgement
// complete, sends the sender any records that were newer locally, and starts forwarding the
// pointers.
func (ds *deposits) finishDeposit(e env.Env, a *incomingDeposit) {
	if a.ack != nil {
		ds.acks.release(e, a.ack)
	}
	if a.Copy != wire.Copy_COPY_NEWER {
		ds.outbox.sendBundle(e, a.From, a.newer)
	}
	ds.releaseCoalesced()
}

// dropBranch removes all pointers from an incoming branch, in chunks.
func (ds *deposits) dropBranch(e env.Env, b *pointers.Branch) {
	ds.runChunked(e, b.Peer, func(e env.Env) bool { return ds.dropChunk(e, b) })
}

// dropChunk removes up to chunkSize pointers from b, and reports whether any remain.
func (ds *deposits) dropChunk(e env.Env, b *pointers.Branch) (more bool) {
	for range chunkSize {
		if b.Len() == 0 {
			return false
		}
		ds.mover.drop(e, b.Any())
	}
	return b.Len() > 0
}
