package publisher

import (
	"cmp"
	"context"
	"iter"
	"slices"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"

	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/foreach"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// PublishObject publishes an object for an application. Under load, calls share a batch.
func (p *Publisher) PublishObject(ctx context.Context, key pointers.Key) error {
	return p.publishOrShare(ctx, p.publication(), shared, key)
}

// Provide is like PublishObject under ProvidersApp, but the object expires after Config.ProvideTTL.
func (p *Publisher) Provide(ctx context.Context, g idspace.ID) error {
	return p.publishOrShare(ctx, p.announcement(), sharedProvide, pointers.Key{GUID: g, App: ProvidersApp})
}

// ProvideMany is Provide for many objects.
func (p *Publisher) ProvideMany(ctx context.Context, gs []idspace.ID, o Observer) (Report, error) {
	p.renew(ctx, gs)
	calls, o := p.Queue.asCalls(ProvidersApp, false, slices.Values(gs), o)
	return p.publishAll(ctx, p.announcement(), ProvidersApp, calls, o)
}

// Enqueue queues an order of the Providing lane. With a datastore, it returns when the order is
// durable, unless that is PublishOnce. If the write fails, the order stays queued in memory.
func (p *Publisher) Enqueue(o Order, gs []idspace.ID) error {
	if !p.Queue.Add(o, ProvidersApp, gs...) {
		return overlay.ErrClosed
	}
	if o == PublishOnce {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), foreach.TimeFor(len(gs)))
	defer cancel()
	return p.saveOrders(ctx)
}

// Clear is like Queue.Clear, and also deletes the orders from the datastore.
func (p *Publisher) Clear() int {
	cleared := p.Queue.Clear()
	ctx, cancel := context.WithTimeout(context.Background(), foreach.TimeFor(cleared))
	defer cancel()
	_ = p.saveOrders(ctx) // Close retries, and reports the error.
	return cleared
}

// publishOrShare applies c to key or, under load, has the equivalent order executed for a batch.
func (p *Publisher) publishOrShare(ctx context.Context, c change, o Order, key pointers.Key) error {
	ctx, cancel := overlay.WithDefaultTimeout(ctx)
	defer cancel()
	p.Queue.beginCall(key, false)
	defer p.Queue.endCall(key)
	alone := func() error { return applyOne(ctx, p.publishDirect, c, key) }
	if p.cfg.Separate {
		return alone()
	}
	return p.Queue.share(ctx, o, key, alone, func() func(error) {
		span := p.node.StartSpan(ctx, "publish", key.GUID)
		return func(err error) { span.End(nil, err) }
	})
}

// UnpublishObject withdraws an object for an application.
func (p *Publisher) UnpublishObject(ctx context.Context, key pointers.Key) error {
	p.Queue.beginCall(key, true)
	defer p.Queue.endCall(key)
	return applyOne(ctx, p.withdrawDirect, p.withdrawal(), key)
}

// PublishObjects is PublishObject for many objects.
func (p *Publisher) PublishObjects(ctx context.Context, app string, gs iter.Seq[idspace.ID], o Observer) (Report, error) {
	gs, o = p.Queue.asCalls(app, false, gs, o)
	return p.publishAll(ctx, p.publication(), app, gs, o)
}

// publishAll applies c to the objects of direct calls that have begun.
func (p *Publisher) publishAll(ctx context.Context, c change, app string, gs iter.Seq[idspace.ID], o Observer) (Report, error) {
	return p.runTraced(ctx, "publish", app, gs, o, p.publishOp(p.publishDirect, c))
}

// UnpublishObjects is UnpublishObject for many objects.
func (p *Publisher) UnpublishObjects(ctx context.Context, app string, gs iter.Seq[idspace.ID], o Observer) (Report, error) {
	gs, o = p.Queue.asCalls(app, true, gs, o)
	return p.runTraced(ctx, "unpublish", app, gs, o, operation(p.withdrawDirect, p.withdrawal()))
}

// Publish journals and publishes an object of one of the node's services.
func (p *Publisher) Publish(ctx context.Context, key pointers.Key) error {
	return applyOne(ctx, p.publish, p.refresh(), key)
}

// Unpublish undoes Publish.
func (p *Publisher) Unpublish(ctx context.Context, key pointers.Key) error {
	return applyOne(ctx, p.withdraw, p.withdrawal(), key)
}

// PublishVolatile publishes an object without journaling it. op names the operation in errors.
func (p *Publisher) PublishVolatile(ctx context.Context, op string, key pointers.Key) error {
	return applyOne(ctx, p.publish, change{op: op, kind: kindRefresh}, key)
}

// UnpublishVolatile undoes PublishVolatile.
func (p *Publisher) UnpublishVolatile(ctx context.Context, key pointers.Key) error {
	return applyOne(ctx, p.withdraw, change{op: "unpublish", kind: kindWithdraw}, key)
}

// VolatilePublishOp returns the bulk operation that publishes objects without journaling them.
func (p *Publisher) VolatilePublishOp(op string) foreach.Operation {
	return p.publishOp(p.publish, change{op: op, kind: kindRefresh})
}

// runTraced is like o.Run, but also records a span and the cost.
func (p *Publisher) runTraced(ctx context.Context, name, app string, gs iter.Seq[idspace.ID], o Observer, op foreach.Operation) (Report, error) {
	span := p.node.StartSpan(ctx, name+" objects", idspace.ID{})
	before := p.costSince(Cost{})
	r, err := o.Run(trace.ContextWithSpan(ctx, span.Span), name, app, gs, op)
	r.Cost = p.costSince(before)
	span.SetAttributes(
		attribute.Int("tapestry.done", r.Done), attribute.Int("tapestry.failed", r.Failed),
		attribute.Int64("tapestry.messages", int64(r.Messages)), attribute.Int64("tapestry.bytes", int64(r.Bytes)),
	)
	span.End(nil, err)
	return r, err
}

func (p *Publisher) costSince(before Cost) Cost {
	messages, bytes := p.node.P2P.PointerTraffic()
	return Cost{messages - before.Messages, bytes - before.Bytes}
}

// Drain withdraws all objects of applications, and leaves the journal unchanged.
func (p *Publisher) Drain(ctx context.Context, o Observer) (total Report, lastErr error) {
	before := p.costSince(Cost{})
	total, lastErr = p.drainRuns(ctx, o)
	byApp := make(map[string][]idspace.ID)
	for key := range p.Served(p.isUserApp) {
		byApp[key.App] = append(byApp[key.App], key.GUID)
	}
	drain := operation(p.withdraw, change{op: "drain", kind: kindWithdraw})
	for app, gs := range byApp { // unordered: applications are independent
		r, err := o.Run(ctx, "drain", app, slices.Values(gs), drain)
		lastErr = cmp.Or(err, lastErr)
		total.Done += r.Done
		total.Failed += r.Failed
		total.Failures = append(total.Failures, r.Failures...)
	}
	total.Cost = p.costSince(before)
	return total, lastErr
}

// DrainBriefly is like Drain, but reports nothing, and so takes no time per object of a run.
func (p *Publisher) DrainBriefly(ctx context.Context) {
	if len(p.Runs()) > 0 && p.withdrawRuns(ctx) != nil {
		return
	}
	drain := operation(p.withdraw, change{op: "drain", kind: kindWithdraw})
	drain.Pace, drain.Done = foreach.NewPace(), func(pointers.Key, error) {}
	_ = foreach.Run(ctx, p.Served(p.isUserApp), drain) // The others drop the rest when the node leaves.
}

func (p *Publisher) withdrawRuns(ctx context.Context) error {
	_, err := p.node.Do(ctx, "drain", idspace.ID{}, func(c env.Call, deadline mono.Time) env.Local {
		return &env.WithdrawRunsRequest{Call: c, Keep: func(app string) bool { return !p.isUserApp(app) }, Deadline: deadline}
	})
	return err
}

// drainRuns withdraws the runs of applications by their headers, and reports their objects to o.
func (p *Publisher) drainRuns(ctx context.Context, o Observer) (Report, error) {
	runs := slices.DeleteFunc(p.Runs(), func(c catalog.Contents) bool { return !p.isUserApp(c.App) })
	if len(runs) == 0 {
		return Report{}, nil
	}
	b := newBulk(o)
	defer b.reportProgress()()
	err := p.withdrawRuns(ctx)
	for _, c := range runs {
		keys := make([]pointers.Key, 0, c.Len())
		for _, g := range c.All() {
			keys = append(keys, pointers.Key{GUID: g, App: c.App})
		}
		_, gone := p.SplitServed(keys) // Drain reports the others when it withdraws their pointers.
		for _, key := range gone {
			b.add(key, foreach.ErrorOf(key, err))
		}
	}
	return b.Report, err
}

// Published iterates over the objects of the selected applications, including those that await
// their replay.
func (p *Publisher) Published(selected func(app string) bool) iter.Seq2[idspace.ID, string] {
	wanted := func(app string) bool { return selected(app) && p.isUserApp(app) }
	return func(yield func(idspace.ID, string) bool) {
		// Take this snapshot first, because the core may start serving these objects.
		var unserved keySet
		if p.overLimit {
			for key := range p.AwaitingReplay() {
				unserved.add(key)
			}
		}
		for key := range p.Served(wanted) {
			unserved.remove(key)
			if !yield(key.GUID, key.App) {
				return
			}
		}
		for key := range unserved.all {
			if wanted(key.App) && !yield(key.GUID, key.App) {
				return
			}
		}
	}
}
