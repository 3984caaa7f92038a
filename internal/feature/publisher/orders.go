package publisher

import (
	"context"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/foreach"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/journal"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// ProvidersApp is the application of the Providing lane's objects: the content of libp2p's routing.
const ProvidersApp = journal.ExpiringApp

const (
	// mergeInterval is how often small and sparse batches are merged.
	mergeInterval = 5 * time.Minute
	// minSmallBatch is the number of objects that are merged without waiting for enough to
	// fill a run. A single object is routed and audited at each renewal, but a batch only sends its
	// header, and is sampled.
	minSmallBatch = 32
	// mergePause is the pause between two merges, which leaves the node time for other work.
	mergePause = 500 * time.Millisecond
	// mergeTimeoutPerObject is a last resort, which no usable link comes close to. The core ends the
	// merge of a run much earlier if it makes no progress.
	mergeTimeoutPerObject = time.Second
)

// execute is the executor of the Publisher's queue.
func (p *Publisher) execute(ctx context.Context, o Order, keys []pointers.Key, done func(pointers.Key, error)) {
	switch o {
	case Withdraw:
		p.provide(ctx, operation(p.withdraw, p.withdrawal()), keys, done)
	case Publish:
		if p.cfg.ProvideTTL == 0 { // Otherwise served objects may have deadlines.
			keys = p.skipPermanent(ctx, keys, done)
		}
		p.provide(ctx, p.publishOp(p.publish, p.publication()), keys, done)
	case PublishAgain:
		p.provide(ctx, p.publishOp(p.publish, p.refresh()), keys, done)
	case PublishOnce:
		p.provideOnce(ctx, keys, done)
	case replayWithdrawal:
		p.replay.run(ctx, operation(p.withdraw, p.replayedWithdrawal()), keys, done)
	case replayPublish:
		p.replay.run(ctx, operation(p.publish, p.replayedPublication()), keys, done)
	case announce:
		done(keys[0], p.announce(ctx))
	case merge:
		p.merge(ctx)
	case sweep:
		p.sweep(ctx)
	case sharedProvide:
		p.renew(ctx, GUIDs(keys))
		_, _ = p.publishAll(ctx, p.announcement(), ProvidersApp, slices.Values(GUIDs(keys)), observe(ProvidersApp, done))
	case shared:
		_, _ = p.publishAll(ctx, p.publication(), keys[0].App, slices.Values(GUIDs(keys)), observe(keys[0].App, done))
	}
}

func observe(app string, done func(pointers.Key, error)) Observer {
	return Observer{Each: func(g idspace.ID, err error) { done(pointers.Key{GUID: g, App: app}, err) }}
}

func (p *Publisher) provide(ctx context.Context, op foreach.Operation, keys []pointers.Key, done func(pointers.Key, error)) {
	r, err := observe(ProvidersApp, done).Run(ctx, "provide", ProvidersApp, slices.Values(GUIDs(keys)), op)
	_ = p.saveOrders(ctx) // Completed orders are idempotent, and an opposite call saves first.
	if err != nil && ctx.Err() == nil {
		logger.Warnw("cannot provide or withdraw some keys, will retry", "network", p.node.Network, "keys", r.Failed, "error", err)
	}
}

func (p *Publisher) provideOnce(ctx context.Context, keys []pointers.Key, done func(pointers.Key, error)) {
	if err := p.postponeExpiry(ctx, keys, OnceTTL); err != nil {
		logger.Warnw("cannot provide some keys, will retry", "network", p.node.Network, "keys", len(keys), "error", err)
		return
	}
	keys = p.skipPermanent(ctx, keys, done)
	p.Queue.expireLater(keys)
	if p.cfg.Guests {
		if err := p.AwaitWithdrawals(ctx, keys); err != nil {
			return
		}
	}
	p.provide(ctx, p.VolatilePublishOp("provide"), keys, done)
}

// skipPermanent reports the objects that the node provides permanently, or until a journaled
// deadline, as done. It returns the others.
func (p *Publisher) skipPermanent(ctx context.Context, keys []pointers.Key, done func(pointers.Key, error)) []pointers.Key {
	served, rest := p.SplitServed(keys)
	for _, key := range served {
		if p.Queue.HasOnce(key.GUID) || p.servesOnlyForOthers(ctx, key) {
			rest = append(rest, key)
		} else {
			done(key, nil)
		}
	}
	return rest
}

// servesOnlyForOthers reports whether a served object may be a guest's or is held, and is not in
// the journal.
func (p *Publisher) servesOnlyForOthers(ctx context.Context, key pointers.Key) bool {
	return (p.cfg.Guests || p.held(key)) && !p.isJournaled(ctx, key)
}

// SelfProvides reports whether this node provides an object itself, and not only on behalf of
// guests. The Publisher must have a datastore.
func (p *Publisher) SelfProvides(ctx context.Context, g idspace.ID) bool {
	return p.Queue.HasOnce(g) || p.isJournaled(ctx, pointers.Key{GUID: g, App: ProvidersApp})
}

// ModeChanged reports that the node has become a member or a client. Messages cannot be routed to
// a client's node ID, so a client publishes that ID as an object. ModeChanged does not block.
func (p *Publisher) ModeChanged() { p.Queue.Add(announce, "", idspace.ID{}) }

// announce publishes the node's ID if it is a client, and withdraws the ID if it no longer is.
func (p *Publisher) announce(ctx context.Context) error {
	client := p.node.P2P.IsClient()
	if client == p.announced.Load() {
		return nil
	}
	p.networkOnce.Do(func() { p.node.Spawn(p.announceNetwork) })
	var calls errgroup.Group
	for _, key := range p.node.PresenceKeys() {
		calls.Go(func() error {
			if client {
				return p.PublishVolatile(ctx, "publish", key)
			}
			return p.UnpublishVolatile(ctx, key)
		})
	}
	err := calls.Wait()
	if err == nil {
		p.announced.Store(client)
	}
	return err
}

// Announced returns the number of objects that the node currently publishes about itself.
func (p *Publisher) Announced() (count int) {
	if p.announced.Load() {
		count = len(p.node.PresenceKeys())
	}
	if key := p.network.Load(); key != nil && p.node.Serves(*key) {
		count++
	}
	return count
}

// merge publishes fragments again as large batches (pointers.Served.Fragments), and queues the next
// merge. It does not change which objects are served or journaled.
func (p *Publisher) merge(ctx context.Context) {
	defer p.Queue.Add(merge, "", idspace.ID{})
	policy := pointers.MergePolicy{Min: foreach.MinRun, Max: foreach.BatchSize}
	for delay := mergeInterval; job.Sleep(ctx, delay); delay = mergePause {
		keys := p.fragments(policy)
		last := len(keys) == 0
		if last { // A steady stream would always fill a small batch, so there is only one per interval.
			policy.Small = minSmallBatch
			keys = p.fragments(policy)
		}
		if len(keys) == 0 {
			return
		}
		merging, cancel := context.WithTimeout(ctx, mergeInterval+time.Duration(len(keys))*mergeTimeoutPerObject)
		failed := p.publish(merging, change{op: "publish", kind: kindMerge, record: recordRegrouped}, keys)
		cancel()
		if last || len(failed) > 0 {
			return
		}
	}
}

func (p *Publisher) fragments(policy pointers.MergePolicy) (keys []pointers.Key) {
	p.node.P2P.Inspect(func(core node.View) { keys = core.Fragments(policy) })
	return keys
}
