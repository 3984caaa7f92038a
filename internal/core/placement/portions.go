package placement

import (
	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// One message of a neighbor may bring ten thousand pointers, or have this node drop a million. That
// is done in portions, between which the host may hand over messages of other neighbors.

const (
	// portion is how many pointers are stored or dropped at once. Other neighbors wait no
	// longer than that takes.
	portion = 32
	// withdrawing is how many new pointers are stored in the time in which one is withdrawn.
	withdrawing = 4
	// checked is how many bytes of a batch's proofs are checked in the time that one pointer takes.
	checked = 512
)

// work is done in portions. It returns false when nothing is left.
type work func(e env.Env) (more bool)

// inPortions does the first portion of what a neighbor's message asks for. Continue does the rest.
func (pl *Placer) inPortions(e env.Env, from idspace.ID, w work) {
	if len(pl.unfinished[from]) > 0 || w(e) {
		pl.unfinished[from] = append(pl.unfinished[from], w)
	}
}

// Unfinished reports whether there is more to do for the last message of a neighbor.
func (pl *Placer) Unfinished(from idspace.ID) bool { return len(pl.unfinished[from]) > 0 }

// Continue does the next portion for the last message of a neighbor.
func (pl *Placer) Continue(e env.Env, from idspace.ID) {
	left := pl.unfinished[from]
	if !left[0](e) {
		left = left[1:]
	}
	if pl.unfinished[from] = left; len(left) == 0 {
		delete(pl.unfinished, from)
	}
	pl.flush(e)
}

// arriving is a deposit that is being stored.
type arriving struct {
	pointers.Deposit // whose pointers they are, and who has sent them
	laid             []*wire.Laid
	parts            []*wire.BatchPart
	slices           []pointers.Deposit // of the part that was opened last
	at               int32              // the next place in the first of these

	ack  *owedAck
	back *bundle
}

// storeSome stores the next pointers of a deposit. What they cause is sent when all are stored.
func (pl *Placer) storeSome(e env.Env, a *arriving) (more bool) {
	if now := pl.Store.Server(wire.ServerRefTo(a.Server.ID)); now != nil && now != a.Server {
		a.laid, a.parts, a.slices = nil, nil, nil // forgotten meanwhile, and met again: the digest tells what is missing
	}
	pl.gathering = true
	defer func() { pl.gathering = false }()
	for left := portion; left > 0; {
		switch {
		case len(a.laid) > 0:
			pl.acceptSingle(e, a.Deposit, a.laid[0], a.ack, a.back)
			a.laid = a.laid[1:]
			left--
		case len(a.slices) > 0:
			left -= pl.storeFromSlice(e, a, left)
		case len(a.parts) > 0:
			for _, list := range a.parts[0].Lists {
				left -= len(list) / checked
			}
			pl.openPart(e, a, a.parts[0])
			a.parts = a.parts[1:]
		default:
			pl.finishDeposit(e, a)
			return false
		}
	}
	return true
}

// storeFromSlice stores up to so many objects of a part of a batch under one salt.
func (pl *Placer) storeFromSlice(e env.Env, a *arriving, most int) int {
	d, each := a.slices[0], 1
	if d.Record.Withdrawn {
		each = withdrawing
	}
	items := d.Slice.Indexes(a.at, (most+each-1)/each)
	if len(items) > 0 {
		pl.acceptSlice(e, d, items, a.ack, a.back)
		a.at = items[len(items)-1] + 1
		return len(items) * each
	}
	pl.Store.Compact(d.Slice)
	a.slices, a.at = a.slices[1:], 0
	return 0
}

// openPart checks a part of a batch, or takes its header if it has no objects.
func (pl *Placer) openPart(e env.Env, a *arriving, part *wire.BatchPart) {
	d := a.Deposit
	rec, err := pl.readHeader(part.Header, d.Server)
	if err != nil {
		e.Emit(&env.Dropped{Why: "deposit: bad record", Peer: d.From})
		return
	}
	d.Signed, d.Record, d.Roots = part.Header, rec, rec.Salts()
	d.LifeLeft, d.Latency = pl.lifeLeft(d, part.LeftS), pl.latencyVia(d.From, part.LatencyUs)
	if len(part.Lists) == 0 {
		pl.acceptHeader(e, d, a.back)
		return
	}
	opened, err := batch.Open(pl.cfg.Space, rec, part.Lists)
	if err != nil {
		e.Emit(&env.Dropped{Why: "deposit: bad proof", Peer: d.From})
		return
	}
	pl.acceptHeader(e, d, a.back)
	for salt, run := range opened.Compact() {
		if run != nil {
			d.Salt, d.Slice = salt, pointers.NewBatchSlice(part.Header, rec, run)
			a.slices = append(a.slices, d)
		}
	}
}

// finishDeposit sends what a deposit has caused.
func (pl *Placer) finishDeposit(e env.Env, a *arriving) {
	if a.ack != nil {
		pl.finishOne(e, a.ack)
	}
	if a.Copy != wire.Copy_COPY_NEWER {
		pl.sendBundle(e, a.From, a.back)
	}
	pl.releaseGathered()
}

// dropSome drops pointers of a branch.
func (pl *Placer) dropSome(e env.Env, b *pointers.Branch) (more bool) {
	for range portion {
		if b.Len() == 0 {
			return false
		}
		pl.drop(e, b.Any())
	}
	return b.Len() > 0
}
