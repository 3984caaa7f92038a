package publisher

import (
	"context"
	"errors"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/journal"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// This file lets another service publish objects without the journal, in any application.

// KeepHeld keeps the objects published for which held returns true: a withdrawal only removes their
// records from the journal. It must be called before Start, on a Publisher with a datastore.
//
// To publish such an object, first make held return true for it, then call AwaitWithdrawals, and
// then use VolatilePublishOp.
func (p *Publisher) KeepHeld(held func(pointers.Key) bool) { p.held = held }

// PublishesItself reports whether an object is in the journal, or is provided once or for a guest.
func (p *Publisher) PublishesItself(ctx context.Context, key pointers.Key) bool {
	if p.journal == nil {
		return p.node.Serves(key)
	}
	return (key.App == ProvidersApp && p.inUse(key.GUID)) || p.isJournaled(ctx, key)
}

// withoutHeld removes the records of the locked objects that are held, and returns the others.
func (p *Publisher) withoutHeld(ctx context.Context, entries *journal.Entries, keys []pointers.Key) ([]pointers.Key, error) {
	var kept, rest []pointers.Key
	for _, key := range keys {
		if p.held(key) {
			kept = append(kept, key)
		} else {
			rest = append(rest, key)
		}
	}
	if len(kept) == 0 {
		return keys, nil
	}
	return rest, entries.Only(kept).Remove(ctx)
}

// Runs returns snapshots of the runs that the core serves.
func (p *Publisher) Runs() (runs []catalog.Contents) {
	p.node.P2P.Inspect(func(core node.View) { runs = core.Runs() })
	return runs
}

// WithHeldRuns returns the runs with which the core must start: the journal's, and those of held
// objects that fit under Config.MaxServed. It must be called before Start.
func (p *Publisher) WithHeldRuns(journaled, held []catalog.Contents) []catalog.Contents {
	if len(held) == 0 {
		return journaled
	}
	var all catalog.Set[struct{}]
	all.Load(journaled)
	room := p.cfg.MaxServed - p.replay.snapshot().Left
	for _, run := range held {
		seg := all.Get(run.ID) // A merge can put both kinds of objects into one run.
		var removed catalog.Bitmap
		added := 0
		for i := range run.Objects.Len() {
			in := all.Find(run.GUID(i), run.App)
			if len(in) == 0 && !run.Removed.Has(i) {
				added++
			} else if !slices.ContainsFunc(in, func(m catalog.Match[struct{}]) bool { return m.Segment == seg }) {
				removed = removed.With(i)
			}
		}
		switch {
		case added == 0 || all.Len()+added > room:
		case seg != nil:
			all.SetRemoved(seg, removed)
		case all.NumSegments() < catalog.MaxSegments:
			all.Add(catalog.Contents{List: run.List, Removed: removed})
		}
	}
	p.restored = all.Len()
	var runs []catalog.Contents
	for seg := range all.Segments() {
		runs = append(runs, seg.Contents())
	}
	return runs
}

// IsRestoring reports whether any object in a run from before the restart is not placed yet.
func (p *Publisher) IsRestoring() bool {
	if p.restored == 0 {
		return false
	}
	_, runs := p.Status()
	return runs.Restoring > 0
}

// AwaitRestore waits a few seconds for such runs, and fails if one that has any of guids remains.
func (p *Publisher) AwaitRestore(ctx context.Context, app string, guids []idspace.ID) error {
	ctx, cancel := context.WithTimeout(ctx, overlay.DefaultTimeout)
	defer cancel()
	for chunk := range slices.Chunk(guids, inspectChunk) {
		if !p.awaitRestore(ctx, Keys(app, chunk)) {
			return errors.New("the objects from before the restart are still being published")
		}
	}
	return nil
}
