package publisher

import (
	"context"
	"iter"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/service/journal"
)

// Start starts the background work: replaying the journal of the previous run, and regrouping
// objects.
func (p *Publisher) Start() {
	if p.republisher != nil {
		p.republisher.start()
	}
	p.upkeep.Go(func() { p.scatter(p.upkeep.Context()) })
	p.upkeep.Go(func() { p.merge(p.upkeep.Context()) })
}

// Stop stops the background work, finished or not. The other methods remain usable.
func (p *Publisher) Stop() {
	if p.republisher != nil {
		p.republisher.stop()
	}
	p.upkeep.Stop()
}

// ReplayProgress returns the progress of the journal replay.
func (p *Publisher) ReplayProgress() Progress {
	if p.republisher == nil {
		return Progress{}
	}
	progress, left := p.republisher.Progress(), p.cfg.Catalogs.Restoring()
	progress.Done, progress.Left = progress.Done+p.restored-left, progress.Left+left
	return progress
}

// AwaitingReplay iterates over the objects of the previous run that are not yet republished, except
// those of segments.
func (p *Publisher) AwaitingReplay() iter.Seq[pointers.Key] {
	if p.republisher == nil {
		return func(func(pointers.Key) bool) {}
	}
	return p.republisher.Left()
}

// Overflow returns the objects awaiting replay if the core may not know all of them, because the
// journal held more than Config.MaxServed. Otherwise it returns nil.
func (p *Publisher) Overflow() map[pointers.Key]bool {
	if !p.overLimit {
		return nil
	}
	keys := make(map[pointers.Key]bool)
	for key := range p.AwaitingReplay() {
		keys[key] = true
	}
	return keys
}

// journalReplayer implements replayer. It checks each record again before it submits a request, so
// that calls made since the restart take precedence over the replay.
type journalReplayer struct{ *Publisher }

func (r journalReplayer) warn(err error) {
	logger.Warnw("cannot republish journaled objects, will retry", "network", r.node.Network, "error", err)
}

func (r journalReplayer) replay(ctx context.Context, key pointers.Key, state journal.State) error {
	ctx, cancel := overlay.WithDefaultTimeout(ctx)
	defer cancel()
	call, err := r.submit(ctx, key, state)
	if call == nil {
		return err
	}
	out, err := call.Wait(ctx)
	if err == nil {
		err = overlay.OutcomeError(out)
	}
	if state == journal.Withdrawn && (err == nil || time.Since(r.opened) > stalePointerTTL) {
		return r.removeWithdrawn(key)
	}
	return err
}

// submit submits the request for a record that had the given state at startup. It returns a nil
// call if the state has changed since, or if the object has already been republished.
func (r journalReplayer) submit(ctx context.Context, key pointers.Key, state journal.State) (*overlay.Pending, error) {
	entries := r.journal.Lock(key)
	defer entries.Unlock()
	current, err := entries.State(ctx)
	if err != nil || current != state {
		return nil, err
	}
	if state == journal.Withdrawn {
		return r.node.Submit(ctx, unpublishRequest(key))
	}
	if len(r.unacknowledged([]pointers.Key{key})) == 0 {
		return nil, nil
	}
	return r.node.Submit(ctx, PublishRequest(key, false))
}

func (r journalReplayer) replayBatch(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
	return r.publishGroup(ctx, "publish", keys, replayed, func(rest []pointers.Key) map[pointers.Key]error {
		return r.replayAsPointers(ctx, rest)
	})
}

func (r journalReplayer) replayAsPointers(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
	out, err := r.doBatch(ctx, "publish", len(keys), func(ctx context.Context) (*overlay.Pending, error) {
		return r.submitBatch(ctx, keys)
	})
	if out == nil && err == nil { // No object needed republishing.
		return nil
	}
	return r.unfinished("publish", keys, out, err)
}

// submitBatch submits a batch of the keys that are still journaled as published and not yet
// republished. It returns a nil call if there are none.
func (r journalReplayer) submitBatch(ctx context.Context, keys []pointers.Key) (*overlay.Pending, error) {
	entries := r.journal.Lock(keys...)
	defer entries.Unlock()
	published, err := entries.InState(ctx, journal.Published)
	if err != nil {
		return nil, err
	}
	pending := r.unacknowledged(published)
	if len(pending) == 0 {
		return nil, nil
	}
	part, err := r.buildBatch(pending)
	if err == nil {
		err = overlay.DatastoreError(regroup(entries.Only(pending), ctx))
	}
	if err != nil {
		return nil, err
	}
	return r.node.Submit(ctx, publishBatchRequest(pending[0].App, part))
}
