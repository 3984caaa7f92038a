package publisher

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/foreach"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// An applyFunc applies c to distinct objects of one application. It may still read keys after it
// has returned. There are four, and calls only go from left to right:
//
//	publishDirect  ──► publish  ──► commit
//	withdrawDirect ──► withdraw ──► commit
//
// An application's calls are direct: they override the orders in the queue.
type applyFunc func(ctx context.Context, c change, keys []pointers.Key) failures

// publishDirect validates an application's call, and publishes in place of conflicting orders.
func (p *Publisher) publishDirect(ctx context.Context, c change, keys []pointers.Key) (failed failures) {
	ctx, cancel := withTimeFor(ctx, keys)
	defer cancel()
	if err := p.awaitRole(ctx); err != nil {
		return c.fail(keys, err)
	}
	if p.node.IsClosed() {
		return c.fail(keys, overlay.ErrClosed)
	}
	if err := cmp.Or(overlay.CheckApp(c.op, keys[0]), p.node.CheckNotDraining(keys[0].GUID)); err != nil {
		return failAll(keys, err)
	}
	c.direct = new(directCall)
	defer func() { p.Queue.dropSuperseded(c, failed) }()
	resume := p.Queue.suspend(keys)
	defer func() { resume(failed) }()
	if err := p.override(ctx, keys, Withdraw, PublishOnce); err != nil {
		return c.fail(keys, err)
	}
	failed = p.publish(ctx, c, keys)
	// A concurrent PublishOnce may have taken the objects for unpublished.
	if err := p.Queue.override(ctx, succeeded(keys, failed), PublishOnce); err != nil {
		return c.fail(keys, err)
	}
	return failed
}

// override is like Queue.override, and also keeps the orders from returning after a restart.
func (p *Publisher) override(ctx context.Context, keys []pointers.Key, orders ...Order) error {
	if err := p.Queue.override(ctx, keys, orders...); err != nil || keys[0].App != ProvidersApp {
		return err
	}
	return p.saveOrders(ctx)
}

// publish waits until the core is ready for the objects, and publishes them under one signature.
func (p *Publisher) publish(ctx context.Context, c change, keys []pointers.Key) failures {
	ctx, cancel := withTimeFor(ctx, keys)
	defer cancel()
	if err := p.awaitRole(ctx); err != nil {
		return c.fail(keys, err)
	}
	if c.kind != kindMerge && p.restored > 0 {
		p.awaitRestore(ctx, keys)
	}
	return p.commit(ctx, c, keys)
}

// withdrawDirect validates an application's call, and withdraws in place of conflicting orders.
func (p *Publisher) withdrawDirect(ctx context.Context, c change, keys []pointers.Key) (failed failures) {
	ctx, cancel := withTimeFor(ctx, keys)
	defer cancel()
	if p.node.IsClosed() {
		return c.fail(keys, overlay.ErrClosed)
	}
	if err := overlay.CheckApp(c.op, keys[0]); err != nil {
		return failAll(keys, err)
	}
	c.direct = new(directCall)
	defer func() { p.Queue.dropSuperseded(c, failed) }()
	resume := p.Queue.suspend(keys)
	defer func() { resume(failed) }()
	if err := p.override(ctx, keys, Publish, PublishAgain, PublishOnce); err != nil {
		return c.fail(keys, err)
	}
	return p.withdraw(ctx, c, keys)
}

// withdraw withdraws objects, which the core accepts at any time. Those that need no tombstones
// form a batch of their own, because the core treats all objects of a batch alike.
func (p *Publisher) withdraw(ctx context.Context, c change, keys []pointers.Key) failures {
	ctx, cancel := withTimeFor(ctx, keys)
	defer cancel()
	if len(keys) <= 1 {
		return p.commit(ctx, c, keys)
	}
	if p.node.IsClosed() {
		return c.fail(keys, overlay.ErrClosed)
	}
	removable, others := p.split(keys, node.View.Removable)
	if len(removable) == 0 {
		return p.commit(ctx, c, keys)
	}
	var othersFailed failures
	var committing sync.WaitGroup
	if len(others) > 0 {
		committing.Go(func() { othersFailed = p.commit(ctx, c, others) })
	}
	failed := make(failures)
	maps.Copy(failed, p.commit(ctx, p.removal(c), removable))
	committing.Wait()
	maps.Copy(failed, othersFailed)
	return failed
}

// withTimeFor gives ctx a deadline that suits the number of keys, unless it has one.
func withTimeFor(ctx context.Context, keys []pointers.Key) (context.Context, context.CancelFunc) {
	return overlay.WithFallbackTimeout(ctx, foreach.TimeFor(len(keys)))
}

// awaitRole waits while the node is changing between member and client.
func (p *Publisher) awaitRole(ctx context.Context) error {
	if err := p.node.P2P.Recovery.AwaitRole(ctx); err != nil {
		return fmt.Errorf("%w: changing between member and client: %w", overlay.ErrNotJoined, err)
	}
	return nil
}

// restorePollInterval is how often awaitRestore asks the core.
const restorePollInterval = 100 * time.Millisecond

// awaitRestore waits, for half of ctx's time, until the runs from before a restart that have any of
// keys are placed. Applications often publish everything at each start, which then sends nothing.
func (p *Publisher) awaitRestore(ctx context.Context, keys []pointers.Key) (done bool) {
	ctx, cancel := p.node.WithTimeFraction(ctx, 0.5)
	defer cancel()
	for p.node.AdmitJoined(ctx) == nil {
		restoring := false
		p.node.P2P.Inspect(func(core node.View) { restoring = core.Restores(keys) })
		if !restoring || !job.Sleep(ctx, restorePollInterval) {
			return !restoring
		}
	}
	return false
}

// applyOne applies c to one object.
func applyOne(ctx context.Context, apply applyFunc, c change, key pointers.Key) error {
	ctx, cancel := overlay.WithDefaultTimeout(ctx)
	defer cancel()
	return apply(ctx, c, []pointers.Key{key})[key]
}

// operation returns the bulk operation that applies c.
func operation(apply applyFunc, c change) foreach.Operation {
	return foreach.Operation{
		One:   func(ctx context.Context, key pointers.Key) error { return applyOne(ctx, apply, c, key) },
		Batch: func(ctx context.Context, keys []pointers.Key) failures { return apply(ctx, c, keys) },
	}
}
